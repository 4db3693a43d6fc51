package etcd_test

import (
	"context"
	"errors"
	"io"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	"github.com/flotillakv/flotilla/gateway/protocols/etcd"
	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/proto/gen/etcd/v3electionpb"
	"github.com/flotillakv/flotilla/tenancy"
)

// stallMax is how long a client in these tests may leave a response unread before the server closes its stream.
const stallMax = 500 * time.Millisecond

// dialSmallWindow connects with a fixed flow control window. The default window can grow until it holds a whole unread response.
func dialSmallWindow(t *testing.T, address string) *grpc.ClientConn {
	t.Helper()
	return dial(t, address, grpc.WithStaticStreamWindowSize(64<<10))
}

// awaitEnd drains a stream and returns its final error.
func awaitEnd[A any](t *testing.T, stream grpc.ServerStreamingClient[A]) error {
	t.Helper()
	for {
		if _, err := stream.Recv(); err != nil {
			return err
		}
	}
}

// A snapshot that the client does not read does not block other tenants. Its own tenant can take another snapshot once the unread
// snapshot is cancelled.
func TestUnreadSnapshots(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		s := serve(t, etcd.Config{StallMax: stallMax})
		conn := dialSmallWindow(t, s.address)
		client := pb.NewMaintenanceClient(conn)
		mine := as(t.Context(), s.newTenant("mine"))
		fill(mine, t, conn, 8, 1<<20)
		unread, err := client.Snapshot(mine, new(pb.SnapshotRequest))
		require.NoError(t, err)
		_, err = unread.Header()
		require.NoError(t, err, "its first part is on its way")

		second, err := client.Snapshot(mine, new(pb.SnapshotRequest))
		require.NoError(t, err)
		_, err = second.Recv()
		require.Equal(t, rpctypes.ErrTooManyRequests, rpctypes.Error(err))

		for _, other := range []tenancy.TenantID{"first", "second", "third"} {
			stream, err := client.Snapshot(as(t.Context(), s.newTenant(other)), new(pb.SnapshotRequest))
			require.NoError(t, err)
			require.ErrorIs(t, awaitEnd(t, stream), io.EOF)
		}
		require.Eventually(t, func() bool {
			again, err := client.Snapshot(mine, new(pb.SnapshotRequest))
			return err == nil && errors.Is(awaitEnd(t, again), io.EOF)
		}, waitMax, 50*time.Millisecond)
		err = awaitEnd(t, unread)
		require.Equal(t, codes.Unavailable, status.Code(err))
		require.ErrorContains(t, err, "the snapshot was not read for 500ms")
	})
}

// TestUnreadRangeStream checks that the server closes a RangeStream that the client does not read.
func TestUnreadRangeStream(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		s := serve(t, etcd.Config{StallMax: stallMax})
		conn := dialSmallWindow(t, s.address)
		ctx := as(t.Context(), s.newTenant("tenant"))
		fill(ctx, t, conn, 16, 1<<20)
		all := &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")}
		stream, err := pb.NewKVClient(conn).RangeStream(ctx, all)
		require.NoError(t, err)
		s.awaitStall(t, stream, "/etcdserverpb.KV/RangeStream")
		err = awaitEnd(t, stream)
		require.Equal(t, codes.Unavailable, status.Code(err))
		require.ErrorContains(t, err, "the range was not read for 500ms")
		stream, err = pb.NewKVClient(conn).RangeStream(ctx, all)
		require.NoError(t, err)
		require.ErrorIs(t, awaitEnd(t, stream), io.EOF)
	})
}

// TestRevocationEndsDownloads revokes an API key while the client is receiving a snapshot, and while it is receiving a streamed range.
func TestRevocationEndsDownloads(t *testing.T) {
	t.Parallel()
	s := serve(t, etcd.Config{StallMax: time.Hour})
	s.newTenant("tenant")
	conn, key := dialSmallWindow(t, s.address), s.newKey("tenant", "")
	ctx := as(t.Context(), key)
	fill(ctx, t, conn, 16, 1<<20)
	snapshot, err := pb.NewMaintenanceClient(conn).Snapshot(ctx, new(pb.SnapshotRequest))
	require.NoError(t, err)
	keys, err := pb.NewKVClient(conn).RangeStream(ctx, &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")})
	require.NoError(t, err)
	for _, stream := range []grpc.ClientStream{snapshot, keys} {
		_, err := stream.Header()
		require.NoError(t, err)
	}
	require.NoError(t, s.catalog.RevokeAPIKey(t.Context(), "tenant", strings.Split(key, "_")[1]))
	s.awaitStall(t, snapshot, "/etcdserverpb.Maintenance/Snapshot")
	s.awaitStall(t, keys, "/etcdserverpb.KV/RangeStream")
	require.Equal(t, codes.Unauthenticated, status.Code(awaitEnd(t, snapshot)))
	require.Equal(t, codes.Unauthenticated, status.Code(awaitEnd(t, keys)))
}

// awaitStall waits until the server has closed a stream that the client is not reading.
func (s *served) awaitStall(t *testing.T, stream grpc.ClientStream, procedure string) {
	t.Helper()
	_, err := stream.Header()
	require.NoError(t, err, "the first part is on its way")
	require.Eventually(t, func() bool { return s.openStreams(procedure) == 0 }, waitMax, 10*time.Millisecond)
}

// TestUnreadElection checks that the server closes an Observe stream whose client stops reading.
func TestUnreadElection(t *testing.T) {
	t.Parallel()
	s := serve(t, etcd.Config{StallMax: stallMax})
	conn := dialSmallWindow(t, s.address)
	ctx := as(t.Context(), s.newTenant("tenant"))
	_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("e/1")})
	require.NoError(t, err)
	unread, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, "/v3electionpb.Election/Observe")
	require.NoError(t, err)
	require.NoError(t, unread.SendMsg(&v3electionpb.LeaderRequest{Name: []byte("e")}))
	require.NoError(t, unread.CloseSend())
	require.NoError(t, unread.RecvMsg(new(v3electionpb.LeaderResponse)), "the server sends every value after this one")
	for range 4 { // more data than fits in the stream's flow control window
		_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("e/1"), Value: make([]byte, 1<<20)})
		require.NoError(t, err)
	}
	s.awaitStall(t, unread, "/v3electionpb.Election/Observe")
}

// unreadRange requests all keys and leaves the response unread. It uses a stream, because a unary call always reads its response.
func unreadRange(ctx context.Context, t *testing.T, conn *grpc.ClientConn) grpc.ClientStream {
	t.Helper()
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, "/etcdserverpb.KV/Range")
	require.NoError(t, err)
	require.NoError(t, stream.SendMsg(&pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")}))
	require.NoError(t, stream.CloseSend())
	_, err = stream.Header()
	require.NoError(t, err, "the answer is on its way")
	return stream
}

// TestUnreadResponses fills the tenant's memory limit with unread responses. A response counts toward that limit until it is read or
// cancelled, or its connection closes.
func TestUnreadResponses(t *testing.T) {
	t.Parallel()
	s := serve(t, etcd.Config{Unread: unread.New(4 * 3 << 20)})
	conn := dial(t, s.address)
	mine, other := as(t.Context(), s.newTenant("mine")), as(t.Context(), s.newTenant("other"))
	fill(mine, t, conn, 2, 1<<20)
	fill(other, t, conn, 2, 1<<20)
	whole := func(ctx context.Context) error {
		_, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")})
		return err
	}
	for name, end := range map[string]func(stream grpc.ClientStream, leaving *grpc.ClientConn, cancel func()){
		"read": func(stream grpc.ClientStream, _ *grpc.ClientConn, _ func()) {
			require.NoError(t, stream.RecvMsg(new(pb.RangeResponse)))
		},
		"given up": func(_ grpc.ClientStream, _ *grpc.ClientConn, cancel func()) { cancel() },
		"lost":     func(_ grpc.ClientStream, leaving *grpc.ClientConn, _ func()) { require.NoError(t, leaving.Close()) },
	} {
		ctx, cancel := context.WithCancel(mine)
		leaving := dial(t, s.address)
		stream := unreadRange(ctx, t, leaving)
		for _, request := range []*pb.RangeRequest{
			{Key: []byte("k"), RangeEnd: []byte("l")},
			{Key: []byte("k"), RangeEnd: []byte("l"), SortTarget: pb.RangeRequest_MOD},
		} {
			_, err := pb.NewKVClient(conn).Range(mine, request)
			require.Equal(t, rpctypes.ErrTooManyRequests, rpctypes.Error(err), name)
		}
		_, err := pb.NewKVClient(conn).Txn(mine, &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{
			RequestRange: &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")},
		}}}})
		require.Equal(t, rpctypes.ErrTooManyRequests, rpctypes.Error(err), name)
		require.NoError(t, whole(other), "%s: another tenant has its own limit", name)
		_, err = pb.NewKVClient(conn).Range(mine, &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), KeysOnly: true})
		require.NoError(t, err, "%s: a small answer does not count", name)

		end(stream, leaving, cancel)
		require.Eventually(t, func() bool {
			runtime.GC() // releases the buffers of the closed connection
			return whole(mine) == nil
		}, waitMax, 10*time.Millisecond, name)
		cancel()
	}
}

// TestSortedRangeBuffersOnlyTheKeysItReturns sorts 24 MiB of values with Limit set to 1, while the tenant may buffer only 12 MiB. That
// succeeds only if the server discards all but the first key in sort order as it reads.
func TestSortedRangeBuffersOnlyTheKeysItReturns(t *testing.T) {
	t.Parallel()
	s := serve(t, etcd.Config{Unread: unread.New(4 * 12 << 20)})
	conn := dial(t, s.address)
	ctx := as(t.Context(), s.newTenant("tenant"))
	fill(ctx, t, conn, 24, 1<<20)
	for _, order := range []struct {
		order pb.RangeRequest_SortOrder
		first byte
	}{{pb.RangeRequest_ASCEND, 0}, {pb.RangeRequest_DESCEND, 23}} {
		request := &pb.RangeRequest{
			Key: []byte("k"), RangeEnd: []byte("l"), SortTarget: pb.RangeRequest_CREATE, SortOrder: order.order, Limit: 1,
		}
		got, err := pb.NewKVClient(conn).Range(ctx, request)
		require.NoError(t, err)
		require.Len(t, got.GetKvs(), 1)
		require.Equal(t, []byte{'k', order.first}, got.GetKvs()[0].GetKey())
		require.True(t, got.GetMore())
		require.Equal(t, int64(24), got.GetCount())
	}
}
