package harness

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"connectrpc.com/connect"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
)

// NewOperator creates a client for a node's operator port, with the credential from its data directory.
func NewOperator(info DevInfo, dataDir string) (adminv1connect.AdminServiceClient, error) {
	token, err := os.ReadFile(filepath.Join(dataDir, "operator.token"))
	if err != nil {
		return nil, err
	}
	plain := connect.WithAcceptCompression("gzip", nil, nil) // no compression, as in the CLI
	return adminv1connect.NewAdminServiceClient(http.DefaultClient, info.OpsURL, WithBearer(strings.TrimSpace(string(token))), plain), nil
}

// WithBearer adds a credential to each unary call.
func WithBearer(token string) connect.Option {
	return connect.WithInterceptors(connect.UnaryInterceptorFunc(func(next connect.UnaryFunc) connect.UnaryFunc {
		return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
			req.Header().Set("Authorization", "Bearer "+token)
			return next(ctx, req)
		}
	}))
}

// CreateTenants creates tenants, and returns their API keys.
func CreateTenants(ctx context.Context, operator adminv1connect.AdminServiceClient, list ...*adminv1.NewTenant) ([]string, error) {
	response, err := operator.CreateTenants(ctx, &adminv1.CreateTenantsRequest{Tenants: list})
	if err != nil {
		return nil, err
	}
	keys := make([]string, len(list))
	for i, made := range response.GetResults() {
		if made.GetError() != nil {
			return nil, errors.New(made.GetError().GetMessage())
		}
		keys[i] = made.GetSecret()
	}
	return keys, nil
}

// KeyID is the public part of an API key.
func KeyID(secret string) string {
	id, _, _ := strings.Cut(strings.TrimPrefix(secret, "flk_"), "_")
	return id
}
