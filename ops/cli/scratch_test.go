package cli

import (
	"context"
	"io"
	"testing"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// scratchTenant is a fake tenant service that can only create and delete namespaces.
type scratchTenant struct {
	flotillav1connect.UnimplementedTenantServiceHandler
	namespaces map[string]bool
	denies     bool
}

func (s *scratchTenant) CreateNamespaces(_ context.Context, req *flotillav1.CreateNamespacesRequest) (*flotillav1.CreateNamespacesResponse, error) {
	for _, name := range req.GetNames() {
		s.namespaces[name] = true
	}
	return &flotillav1.CreateNamespacesResponse{}, nil
}

func (s *scratchTenant) DeleteNamespaces(_ context.Context, req *flotillav1.DeleteNamespacesRequest) (*flotillav1.DeleteNamespacesResponse, error) {
	if s.denies {
		return nil, rejection(connect.CodePermissionDenied, flotillav1.Reason_REASON_PERMISSION_DENIED)
	}
	for _, name := range req.GetNames() {
		if !s.namespaces[name] {
			return nil, rejection(connect.CodeNotFound, flotillav1.Reason_REASON_NAMESPACE_NOT_FOUND)
		}
	}
	for _, name := range req.GetNames() {
		delete(s.namespaces, name)
	}
	return &flotillav1.DeleteNamespacesResponse{}, nil
}

func TestLeftoverTemporaryNamespacesAreReported(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		denies     bool
		during     func(s *scratchTenant, prefix string)
		code, left int
	}{
		"the key may not delete": {denies: true, code: exit.NotAllowed},
		"the deletion fails":     {during: func(s *scratchTenant, _ string) { s.denies = true }, code: exit.Failed, left: 2},
		"one is already deleted": {during: func(s *scratchTenant, prefix string) { delete(s.namespaces, prefix+"-a") }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			tenant := &scratchTenant{namespaces: make(map[string]bool), denies: tt.denies}
			_, handler := flotillav1connect.NewTenantServiceHandler(tenant)
			client, err := flotilla.New(flotilla.Config{URLs: []string{serveFake(t, handler)}, APIKey: "key"})
			require.NoError(t, err)
			defer client.Close()
			err = api.WithScratch(t.Context(), &term.Env{Err: io.Discard}, client, "verify", []string{"-a", "-b"}, func(prefix string) error {
				if tt.during != nil {
					tt.during(tenant, prefix)
				}
				return nil
			})
			require.Equal(t, tt.code, exit.Code(err))
			require.Len(t, tenant.namespaces, tt.left)
		})
	}
}
