package etcd_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/flotillakv/flotilla/gateway/etcd"
	"github.com/flotillakv/flotilla/proto/gen/etcd/v3electionpb"
	"github.com/flotillakv/flotilla/proto/gen/etcd/v3lockpb"
)

// A waiter watches only the keys ahead of it. If its own lease ends, it must not win together with the waiter behind it.
func TestWaiterWhoseLeaseHasEndedDoesNotWin(t *testing.T) {
	t.Parallel()
	name := []byte("queue")
	for want, join := range map[string]func(context.Context, *grpc.ClientConn, int64) error{
		"election: not leader": func(ctx context.Context, conn *grpc.ClientConn, lease int64) error {
			return conn.Invoke(ctx, "/v3electionpb.Election/Campaign", &v3electionpb.CampaignRequest{Name: name, Lease: lease}, new(v3electionpb.CampaignResponse))
		},
		"mutex: session is expired": func(ctx context.Context, conn *grpc.ClientConn, lease int64) error {
			return conn.Invoke(ctx, "/v3lockpb.Lock/Lock", &v3lockpb.LockRequest{Name: name, Lease: lease}, new(v3lockpb.LockResponse))
		},
	} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			s := serve(t, etcd.Config{})
			ctx, cancel := context.WithTimeout(as(t.Context(), s.newTenant("waiters")), waitMax)
			defer cancel()
			conn := dial(t, s.address)
			kv, leases := pb.NewKVClient(conn), pb.NewLeaseClient(conn)
			enqueue := func(lease int64) <-chan error {
				_, err := leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: lease, TTL: 600})
				require.NoError(t, err)
				done := make(chan error, 1)
				go func() { done <- join(ctx, conn, lease) }()
				require.Eventually(t, func() bool {
					queued, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte("queue/"), RangeEnd: []byte("queue0"), CountOnly: true})
					return err == nil && queued.GetCount() == lease
				}, waitMax, 5*time.Millisecond)
				return done
			}
			require.NoError(t, <-enqueue(1))
			second, third := enqueue(2), enqueue(3)
			for _, lease := range []int64{2, 1} {
				_, err := leases.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: lease})
				require.NoError(t, err)
			}
			require.ErrorContains(t, <-second, want)
			require.NoError(t, <-third)
		})
	}
}
