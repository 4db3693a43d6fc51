package mirror

import (
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// A proxy in front of etcd occasionally resets a stream. Range reads must be retried immediately. For other calls, the error must count
// as transient so that it does not stop the mirroring.
func TestStreamResetsAreRetried(t *testing.T) {
	t.Parallel()
	etcd := grpc.NewServer()
	pb.RegisterKVServer(etcd, pb.UnimplementedKVServer{})
	var resets atomic.Int32
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if resets.Add(-1) >= 0 {
			panic(http.ErrAbortHandler)
		}
		etcd.ServeHTTP(w, r)
	}))
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	t.Cleanup(server.Close)
	client, err := NewEtcd(EtcdConfig{Endpoints: []string{server.URL}})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, client.Close()) })

	resets.Store(2)
	_, err = client.Revision(t.Context(), "")
	require.Equal(t, codes.Unimplemented, status.Code(err), "the retry must reach etcd: %v", err)
	require.False(t, passes(err))
	resets.Store(1)
	_, err = client.Leases(t.Context())
	require.Equal(t, codes.Internal, status.Code(err))
	require.True(t, passes(err))
}
