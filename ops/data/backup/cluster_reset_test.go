package backup

import (
	"context"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
)

type answering struct {
	adminv1connect.UnimplementedAdminServiceHandler
}

func (answering) ListTenants(context.Context, *adminv1.ListTenantsRequest) (*adminv1.ListTenantsResponse, error) {
	return &adminv1.ListTenantsResponse{ClusterId: "here"}, nil
}

// A backup survives a stream reset by a proxy.
func TestBackupIsRetriedAfterAStreamReset(t *testing.T) {
	t.Parallel()
	_, admin := adminv1connect.NewAdminServiceHandler(answering{})
	var resets atomic.Int32
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if resets.Add(-1) >= 0 {
			panic(http.ErrAbortHandler)
		}
		admin.ServeHTTP(w, r)
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	t.Cleanup(server.Close)
	for name, options := range map[string][]connect.ClientOption{"connect": nil, "grpc": {connect.WithGRPC()}} {
		resets.Store(2)
		c := &Copier{Cluster: struct {
			adminv1connect.AdminServiceClient
			adminv1connect.ClusterBackupServiceClient
		}{AdminServiceClient: adminv1connect.NewAdminServiceClient(server.Client(), server.URL, options...)}}
		id, err := c.clusterID(t.Context())
		require.NoError(t, err, name)
		require.Equal(t, "here", id)
	}
}
