package connections_test

import (
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// follower simulates a lagging replica for serializable reads: it is one revision behind, and returns no keys.
type follower struct {
	*host.Host
	caughtUp, noQuorum atomic.Bool
}

func (f *follower) wrap(h *host.Host) route.Local {
	f.Host = h
	return f
}

func (f *follower) QueryBatch(ctx context.Context, shard shards.ShardID, batch *shards.QueryBatch) error {
	if batch.Consistency == shards.Linearizable && f.noQuorum.Load() {
		return &shards.NotLeaderError{Shard: shard}
	}
	if emit := batch.Emit; batch.Consistency == shards.Serializable && !f.caughtUp.Load() {
		batch.Emit = func(i int, response proto.Message, err error) {
			var applied uint64
			switch r := response.(type) {
			case *flotillav1.GetResponse:
				applied = r.GetRevision() - 1
				response = &flotillav1.GetResponse{Revision: applied}
			case *flotillav1.RangeResponse:
				applied = r.GetRevision() - 1
				response = &flotillav1.RangeResponse{Revision: applied}
			case *internalv1.NamespaceState:
				response = &internalv1.NamespaceState{Revision: r.GetRevision() - 1}
			}
			if r, ok := batch.Queries[i].Request.(interface{ GetRevision() uint64 }); ok && r.GetRevision() > applied {
				response, err = nil, &mvcc.FutureRevisionError{Revision: mvcc.Revision(applied)}
			}
			emit(i, response, err)
		}
	}
	return f.Host.QueryBatch(ctx, shard, batch)
}

func TestAnEtcdConnectionReadsItsOwnWrites(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		var replica follower
		f, ctx, key := newFixture(t, replica.wrap), t.Context(), []byte("k")
		conn := f.grpc(f.etcd)
		kv, leases, maintenance := pb.NewKVClient(conn), pb.NewLeaseClient(conn), pb.NewMaintenanceClient(conn)
		revision := func(response interface{ GetHeader() *pb.ResponseHeader }, err error) int64 {
			t.Helper()
			require.NoError(t, err)
			return response.GetHeader().GetRevision()
		}
		point, all := &pb.RangeRequest{Key: key, Serializable: true}, &pb.RangeRequest{Key: key, RangeEnd: []byte{0}, Serializable: true}
		isRead := func(written int64) {
			t.Helper()
			require.Equal(t, written, revision(kv.Range(ctx, point)))
			require.Equal(t, written, revision(kv.Range(ctx, all)))
			require.Equal(t, written, revision(kv.Range(ctx, &pb.RangeRequest{Key: key, Serializable: true, Revision: written})))
			require.Equal(t, written, revision(kv.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: all}}}})))
			require.Equal(t, written, revision(maintenance.Status(ctx, new(pb.StatusRequest))))
			stream, err := kv.RangeStream(ctx, all)
			require.NoError(t, err)
			part, err := stream.Recv()
			require.Equal(t, written, revision(part.GetRangeResponse(), err))
		}
		revision(leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: 7, TTL: 600}))
		put := &pb.PutRequest{Key: key, Lease: 7}
		isRead(revision(kv.Put(ctx, put)))
		isRead(revision(kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: key})))
		isRead(revision(kv.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put}}}})))
		last := revision(leases.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: 7}))
		isRead(last)

		replica.noQuorum.Store(true)
		_, err := kv.Range(ctx, point)
		require.Error(t, err, "the replica lacks the write")
		require.Equal(t, last-1, revision(maintenance.Status(ctx, new(pb.StatusRequest))))
		require.Equal(t, last-1, revision(pb.NewKVClient(f.grpc(f.etcd)).Range(ctx, point)), "other connections do not wait")
		replica.caughtUp.Store(true)
		require.Equal(t, last, revision(kv.Range(ctx, point)))
	})
}

func TestAnHTTPConnectionReadsItsOwnWrites(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		f := newFixture(t, new(follower).wrap)
		for _, version := range []int{1, 2} {
			client := f.http(version)
			send := func(method, target, body string) string {
				text, err := f.send(client, method, target, body)
				require.NoError(t, err)
				return text
			}
			send(http.MethodPost, f.etcd+"/v3/kv/put", `{"key": "aw==", "value": "mine"}`)
			require.Contains(t, send(http.MethodPost, f.etcd+"/v3/kv/range", `{"key": "aw==", "serializable": true}`), "mine")
			send(http.MethodPut, f.api+"/v1/kv/k", "plain")
			require.Equal(t, "plain", send(http.MethodGet, f.api+"/v1/kv/k?serializable=true", ""))

			batch, err := flotillav1connect.NewKVServiceClient(client, "https://"+f.api).Batch(t.Context(), &flotillav1.BatchRequest{Operations: []*flotillav1.Operation{
				{Id: 1, Operation: &flotillav1.Operation_Put{Put: &flotillav1.PutRequest{Key: []byte("k"), Value: []byte("batched")}}},
				{Id: 2, Operation: &flotillav1.Operation_Get{Get: &flotillav1.GetRequest{Key: []byte("k"), Serializable: true}}},
			}})
			require.NoError(t, err)
			require.Contains(t, fmt.Sprint(batch.GetResults()), "batched")
		}
	})
}
