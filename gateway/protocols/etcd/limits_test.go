package etcd_test

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/protocols/etcd"
	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// TestRequestsOverTheRateLimit exceeds the tenant's rate limit. Calls must get etcd's own error, lease renewals must continue, and a new
// watch must wait.
func TestRequestsOverTheRateLimit(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		s := serve(t, etcd.Config{})
		ctx := as(t.Context(), s.newTenant("tenant"))
		_, err := s.catalog.SetTenantLimits(t.Context(), "tenant", tenants.LimitsUpdate{Own: &flotillav1.Limits{
			RequestsPerSecond: 2, RequestsBurst: 3,
		}})
		require.NoError(t, err)
		conn := dial(t, s.address)
		kv, leases := pb.NewKVClient(conn), pb.NewLeaseClient(conn)
		lease, err := leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 60})
		require.NoError(t, err)
		for range 2 {
			_, err = kv.Put(ctx, &pb.PutRequest{Key: []byte("key"), Value: []byte("value")})
			require.NoError(t, err)
		}
		_, err = kv.Put(ctx, &pb.PutRequest{Key: []byte("key"), Value: []byte("value")})
		require.Equal(t, rpctypes.ErrTooManyRequests, rpctypes.Error(err))

		stream, err := leases.LeaseKeepAlive(ctx)
		require.NoError(t, err)
		begin := time.Now()
		for range 2 {
			require.NoError(t, stream.Send(&pb.LeaseKeepAliveRequest{ID: lease.GetID()}))
			kept, err := stream.Recv()
			require.NoError(t, err)
			require.EqualValues(t, 60, kept.GetTTL())
		}
		require.Less(t, time.Since(begin), 100*time.Millisecond)

		watches, err := pb.NewWatchClient(conn).Watch(ctx)
		require.NoError(t, err)
		require.NoError(t, watches.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("key")}}}))
		created, err := watches.Recv()
		require.NoError(t, err)
		require.False(t, created.GetCanceled(), created.GetCancelReason())
		require.Greater(t, time.Since(begin), 300*time.Millisecond)
	})
}

// TestTenantConnectionLimit counts both gRPC and JSON connections. Only an idle connection is evicted for a new connection.
func TestTenantConnectionLimit(t *testing.T) {
	t.Parallel()
	s := serve(t, etcd.Config{})
	key := s.newTenant("tenant")
	ctx := as(t.Context(), key)
	_, err := s.catalog.SetTenantLimits(t.Context(), "tenant", tenants.LimitsUpdate{Own: &flotillav1.Limits{ConnectionsMax: 2}})
	require.NoError(t, err)
	put := func(conn *grpc.ClientConn) error {
		_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("a")})
		return rpctypes.Error(err)
	}
	first, second, third := dial(t, s.address), dial(t, s.address), dial(t, s.address)
	stays, err := pb.NewWatchClient(first).Watch(ctx)
	require.NoError(t, err)
	require.NoError(t, stays.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("a")}}}))
	_, err = stays.Recv()
	require.NoError(t, err)
	overJSON := s.web(key).ask(http.MethodPost, "/v3/watch", `{"create_request": {"key": "YQ=="}}`)
	require.Equal(t, http.StatusOK, overJSON.status)
	require.Equal(t, rpctypes.ErrTooManyRequests, put(second))
	require.NoError(t, overJSON.body.Close())
	require.Eventually(t, func() bool { return put(second) == nil }, waitMax, 10*time.Millisecond)
	require.Eventually(t, func() bool { return put(third) == nil }, waitMax, 50*time.Millisecond, "the second connection is idle")
	for events := 0; events < 2; {
		response, err := stays.Recv()
		require.NoError(t, err)
		events += len(response.GetEvents())
	}
}

// TestTenantStreamLimit checks that streams over the limit get an error, without affecting other requests on the connection.
func TestTenantStreamLimit(t *testing.T) {
	t.Parallel()
	s := serve(t, etcd.Config{StreamsMax: 2})
	ctx := as(t.Context(), s.newTenant("tenant"))
	conn := dial(t, s.address)
	open := func() (end func(), err error) {
		streamCtx, cancel := context.WithCancel(ctx)
		stream, err := pb.NewWatchClient(conn).Watch(streamCtx)
		require.NoError(t, err)
		_ = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("a")}}})
		_, err = stream.Recv()
		return cancel, rpctypes.Error(err)
	}
	end, err := open()
	require.NoError(t, err)
	_, err = open()
	require.NoError(t, err)
	_, err = open()
	require.Equal(t, rpctypes.ErrTooManyRequests, err)
	_, err = pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("key")})
	require.NoError(t, err)
	end()
	require.Eventually(t, func() bool {
		_, err := open()
		return err == nil
	}, waitMax, 10*time.Millisecond)
}

// TestCallsReportTheirCost checks that the response metadata reports each call's cost in read and write units.
func TestCallsReportTheirCost(t *testing.T) {
	t.Parallel()
	s := serve(t, etcd.Config{})
	ctx := as(t.Context(), s.newTenant("tenant"))
	kv := pb.NewKVClient(dial(t, s.address))
	var header metadata.MD
	_, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("key"), Value: make([]byte, 3000)}, grpc.Header(&header))
	require.NoError(t, err)
	require.Equal(t, []string{"3"}, header.Get("Flotilla-Write-Units"))
	require.Equal(t, []string{"0"}, header.Get("Flotilla-Read-Units"))
	_, err = kv.Range(ctx, &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("z")}, grpc.Header(&header))
	require.NoError(t, err)
	require.Equal(t, []string{"1"}, header.Get("Flotilla-Read-Units"))
	var trailer metadata.MD
	_, err = kv.Put(ctx, &pb.PutRequest{Key: []byte("key"), Lease: 7}, grpc.Trailer(&trailer))
	require.Equal(t, rpctypes.ErrLeaseNotFound, rpctypes.Error(err))
	require.Equal(t, []string{"1"}, trailer.Get("Flotilla-Write-Units"))
	require.Equal(t, []string{"0"}, trailer.Get("Flotilla-Read-Units"))
}

// Raised size limits also apply to the etcd port. By default, the write limit matches etcd's.
func TestRaisedSizeLimitsApply(t *testing.T) {
	t.Parallel()
	s := serve(t, etcd.Config{})
	ctx := as(t.Context(), s.newTenant("tenant"))
	kv := pb.NewKVClient(dial(t, s.address))
	put := func(key string, bytes int) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: make([]byte, bytes)}}}
	}
	write := func() []error {
		_, value := kv.Put(ctx, &pb.PutRequest{Key: []byte("a"), Value: make([]byte, 7<<18)})
		_, txn := kv.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{put("a", 1<<20), put("b", 1<<19)}})
		return []error{rpctypes.Error(value), rpctypes.Error(txn)}
	}
	require.Equal(t, []error{rpctypes.ErrRequestTooLarge, rpctypes.ErrRequestTooLarge}, write())
	_, err := s.catalog.SetTenantLimits(t.Context(), "tenant", tenants.LimitsUpdate{Own: &flotillav1.Limits{ValueBytesMax: 3 << 20}})
	require.NoError(t, err)
	require.Equal(t, []error{nil, nil}, write())
	_, err = kv.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{put("a", 3<<20), put("b", 1<<20)}})
	require.Equal(t, rpctypes.ErrRequestTooLarge, rpctypes.Error(err))
}

// A read-only transaction may return more data than a transaction that writes.
func TestLargeReadOnlyTransaction(t *testing.T) {
	t.Parallel()
	s := serve(t, etcd.Config{})
	conn := dial(t, s.address)
	ctx, kv := as(t.Context(), s.newTenant("tenant")), pb.NewKVClient(conn)
	fill(ctx, t, conn, 8, 1<<20)
	all := &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")}
	read := func(r *pb.RangeRequest) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
	}
	never := []*pb.Compare{{Key: []byte("k"), Target: pb.Compare_VERSION, TargetUnion: &pb.Compare_Version{Version: 7}}}
	answer, err := kv.Txn(ctx, &pb.TxnRequest{Compare: never, Success: []*pb.RequestOp{read(all)}, Failure: []*pb.RequestOp{
		read(all), read(&pb.RangeRequest{Key: []byte{'k', 3}}), read(&pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), Limit: 2, KeysOnly: true}),
	}})
	require.NoError(t, err)
	require.False(t, answer.GetSucceeded())
	require.EqualValues(t, 9, answer.GetHeader().GetRevision())
	var lengths []int
	for _, op := range answer.GetResponses() {
		require.EqualValues(t, 9, op.GetResponseRange().GetHeader().GetRevision())
		lengths = append(lengths, len(op.GetResponseRange().GetKvs()))
	}
	require.Equal(t, []int{8, 1, 2}, lengths)
	require.EqualValues(t, 8, answer.GetResponses()[2].GetResponseRange().GetCount())
	wanted, err := kv.Range(ctx, all)
	require.NoError(t, err)
	require.True(t, proto.Equal(&pb.RangeResponse{Kvs: wanted.GetKvs()}, &pb.RangeResponse{Kvs: answer.GetResponses()[0].GetResponseRange().GetKvs()}))

	_, err = kv.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{read(all), {Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("a")}}}}})
	require.ErrorContains(t, err, "flotilla: ", "the error is about the response size, not the request size")
	require.ErrorContains(t, err, "txn_answer_bytes_max")
}

// TestWatchResumesAfterOtherKeysAreCompacted checks that a watch can start at a compacted revision, provided that the compaction removed
// no events for the watched key. Otherwise the watch is canceled.
func TestWatchResumesAfterOtherKeysAreCompacted(t *testing.T) {
	t.Parallel()
	s := serve(t, etcd.Config{})
	conn := dial(t, s.address)
	ctx, kv := as(t.Context(), s.newTenant("tenant")), pb.NewKVClient(conn)
	put := func(key string) int64 {
		answer, err := kv.Put(ctx, &pb.PutRequest{Key: []byte(key)})
		require.NoError(t, err)
		return answer.GetHeader().GetRevision()
	}
	seen := put("seldom")
	for range 5 {
		put("often")
	}
	_, err := kv.Compact(ctx, &pb.CompactionRequest{Revision: seen + 4})
	require.NoError(t, err)
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	require.NoError(t, err)
	for _, key := range []string{"seldom", "often"} {
		require.NoError(t, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{
			CreateRequest: &pb.WatchCreateRequest{Key: []byte(key), StartRevision: seen + 1},
		}}))
		answer, err := stream.Recv()
		require.NoError(t, err)
		require.True(t, answer.GetCreated())
	}
	answer, err := stream.Recv()
	require.NoError(t, err)
	require.True(t, answer.GetCanceled(), "events of the second watch were compacted")
	require.EqualValues(t, 1, answer.GetWatchId())
	require.Equal(t, seen+4, answer.GetCompactRevision())
	changed := put("seldom")
	answer, err = stream.Recv()
	require.NoError(t, err)
	require.Equal(t, changed, answer.GetEvents()[0].GetKv().GetModRevision())
}

// etcdctl divides by the database size, so the size must not be zero.
func TestAnEmptyNamespaceHasASize(t *testing.T) {
	t.Parallel()
	s := serve(t, etcd.Config{})
	status, err := pb.NewMaintenanceClient(dial(t, s.address)).Status(as(t.Context(), s.newTenant("tenant")), new(pb.StatusRequest))
	require.NoError(t, err)
	require.Positive(t, status.GetDbSize())
	require.Zero(t, status.GetDbSizeInUse())
}
