package etcd_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/flotillakv/flotilla/gateway/protocols/etcd"
	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
)

func TestWatchCancelResponseReportsTheLastDeliveredRevision(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		s := serve(t, etcd.Config{})
		ctx, cancel := context.WithTimeout(as(t.Context(), s.newTenant("acme")), waitMax)
		defer cancel()
		conn := dial(t, s.address, grpc.WithStaticStreamWindowSize(64<<10))
		stream, err := pb.NewWatchClient(conn).Watch(ctx)
		require.NoError(t, err)
		require.NoError(t, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{
			CreateRequest: &pb.WatchCreateRequest{Key: []byte("k"), RangeEnd: []byte("l")},
		}}))
		response, err := stream.Recv()
		require.NoError(t, err)

		const writes = 5
		for range writes { // flow control keeps the later events on the server
			fill(ctx, t, conn, 1, 256<<10)
			<-time.After(100 * time.Millisecond) // the fake clock advances once the server is idle
		}
		require.NoError(t, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: new(pb.WatchCancelRequest)}}))
		<-time.After(100 * time.Millisecond)

		start, received := response.GetHeader().GetRevision(), 0
		for !response.GetCanceled() {
			response, err = stream.Recv()
			require.NoError(t, err)
			received += len(response.GetEvents())
		}
		require.Less(t, received, writes)
		require.Equal(t, start+int64(received), response.GetHeader().GetRevision())
	})
}
