package etcd_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/flotillakv/flotilla/gateway/protocols/etcd"
)

// An idle watch that requested progress notifications gets one after SilenceMax, even if ProgressInterval is longer. That keeps proxies
// from closing the stream.
func TestProgressNotificationsPreventIdleTimeouts(t *testing.T) {
	t.Parallel()
	s := serve(t, etcd.Config{SilenceMax: time.Millisecond, ProgressInterval: time.Hour})
	stream, err := pb.NewWatchClient(dial(t, s.address)).Watch(as(t.Context(), s.newTenant("tenant")))
	require.NoError(t, err)
	for _, asks := range []bool{false, true} {
		require.NoError(t, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{
			CreateRequest: &pb.WatchCreateRequest{Key: []byte("a"), ProgressNotify: asks},
		}}))
		created, err := stream.Recv()
		require.NoError(t, err)
		require.True(t, created.GetCreated())
	}
	for range 2 {
		notice, err := stream.Recv()
		require.NoError(t, err)
		require.EqualValues(t, 1, notice.GetWatchId(), "only the watch with ProgressNotify is notified")
		require.Empty(t, notice.GetEvents())
		require.EqualValues(t, 1, notice.GetHeader().GetRevision())
	}
}
