package etcd_test

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/flotillakv/flotilla/gateway/protocols/etcd"
	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

func TestAHalfClosedStreamEndsAfterItsLastWatch(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		s := serve(t, etcd.Config{StreamsMax: 1})
		key := s.newTenant("acme")
		_, err := s.catalog.SetTenantLimits(t.Context(), "acme", tenants.LimitsUpdate{Own: &flotillav1.Limits{WatchStreamsMax: 1}})
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(as(t.Context(), key), waitMax)
		defer cancel()
		conn := dial(t, s.address)
		open := func() pb.Watch_WatchClient {
			stream, err := pb.NewWatchClient(conn).Watch(ctx)
			require.NoError(t, err)
			require.NoError(t, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("k")}}}))
			created, err := stream.Recv()
			require.NoError(t, err)
			require.Empty(t, created.GetCancelReason())
			return stream
		}

		stream := open() // jetcd, the Java client, cancels a watch and then half-closes its stream
		require.NoError(t, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: new(pb.WatchCancelRequest)}}))
		require.NoError(t, stream.CloseSend())
		response, err := stream.Recv()
		require.NoError(t, err)
		require.True(t, response.GetCanceled())
		_, err = stream.Recv()
		require.ErrorIs(t, err, io.EOF)

		renewals, err := pb.NewLeaseClient(conn).LeaseKeepAlive(ctx)
		require.NoError(t, err)
		require.NoError(t, renewals.CloseSend())
		_, err = renewals.Recv()
		require.ErrorIs(t, err, io.EOF)

		request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+s.address+"/v3/watch",
			strings.NewReader(`{"create_request": {"key": "aw=="}} {"cancel_request": {}}`))
		require.NoError(t, err)
		request.Header.Set("Authorization", key)
		overJSON, err := fakeclock.HTTPClient().Do(request)
		require.NoError(t, err)
		defer overJSON.Body.Close()
		body, err := io.ReadAll(overJSON.Body)
		require.NoError(t, err)
		require.Contains(t, string(body), "canceled")

		stream = open()
		require.NoError(t, stream.CloseSend())
		_, err = pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("k")})
		require.NoError(t, err)
		response, err = stream.Recv()
		require.NoError(t, err)
		require.Len(t, response.GetEvents(), 1, "a stream that has a watch stays open")
	})
}
