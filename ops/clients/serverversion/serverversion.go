// Package serverversion keeps generated API clients from sending settings to a server that would silently ignore them.
// The CLI and the Terraform provider use it. The SDKs have their own check.
package serverversion

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"path"
	"sync/atomic"

	"connectrpc.com/connect"

	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// Requirement is part of every error that an unsupported server can cause.
const Requirement = "this client needs a server of 0.5.0 or later (0.6.0 for its newest features)"

// A Port is a server's port, identified by the path of a write that it has served since 0.5.0.
type Port string

// The ports that generated clients call.
const (
	API Port = flotillav1connect.RateLimitServiceResetRateLimitProcedure
	Ops Port = adminv1connect.MasterKeyServiceRotateMasterKeysProcedure
)

// Interceptor returns an interceptor for the clients of one port. Before the first call that an older server could accept
// and partly ignore, it checks the server. It also adds the Requirement to the error of an unknown call.
func Interceptor(client connect.HTTPClient, baseURL string, port Port) connect.Interceptor {
	var checked atomic.Bool
	return connect.UnaryInterceptorFunc(func(next connect.UnaryFunc) connect.UnaryFunc {
		return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
			if needsCheck(req.Spec().Procedure) && !checked.Load() {
				status, err := statusOf(ctx, client, baseURL+string(port), req.Header().Get("Authorization"))
				if failed, ok := errors.AsType[*net.OpError](err); ok && failed.Op == "dial" { // the call would fail over to an unchecked node
					return nil, connect.NewError(connect.CodeUnavailable, failed)
				}
				if status == http.StatusNotFound {
					return nil, unsupported("404 Not Found")
				}
				checked.Store(status == http.StatusMethodNotAllowed) // the call itself reports any other problem better
			}
			response, err := next(ctx, req)
			if failed, ok := errors.AsType[*connect.Error](err); ok && failed.Code() == connect.CodeUnimplemented && len(failed.Details()) == 0 {
				return nil, unsupported(failed.Message())
			}
			return response, err
		}
	})
}

// needsCheck reports whether a procedure's request has a field that was added after the procedure, up to 0.5.0.
func needsCheck(procedure string) bool {
	switch path.Base(procedure) {
	case "CreateTenants", "SetTenantLimits", "CreateNamespaces", "CreateAPIKey", "UpdateAPIKey", "RotateAPIKey", "SetIssuer", "DeleteIssuer",
		"SetOrigins", "SetSSOProvider", "ListAudit", "SetQueue", "PurgeQueue", "PublishConfig", "ReplaceNamespace", "QuarantineNamespace":
		return true
	default:
		return false
	}
}

// statusOf returns the status of a GET request. A server rejects that method for a write before it
// authenticates or counts the call.
func statusOf(ctx context.Context, client connect.HTTPClient, url, authorization string) (int, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return 0, err
	}
	req.Header.Set("Authorization", authorization) // a proxy may require it
	response, err := client.Do(req)
	if err != nil {
		return 0, err
	}
	_ = response.Body.Close()
	return response.StatusCode, nil
}

func unsupported(cause string) error {
	return connect.NewError(connect.CodeUnimplemented, fmt.Errorf("the server is too old, or the URL is wrong (%s): %s", cause, Requirement))
}
