package chaos

import (
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/internal/testkit/simdisk"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// The old leader's disk stalls until a new leader has granted a lease. Raft then forwards the proposals that the old leader queued during
// the stall. Those stale proposals must not make the lease expire early.
func TestDeposedLeaderShortensNoLease(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		if !fakeclock.Active() {
			t.Skip("real processes have no simulated disks")
		}
		const ttl = 5 * time.Second
		c := startLeaseCluster(t, 3)
		on := func(node int) flotillav1connect.LeaseServiceClient {
			return flotillav1connect.NewLeaseServiceClient(http2Client(), c.APIURLs(node)[0], connect.WithInterceptors(process.Bearer(c.Info.APIKey)))
		}
		request := &flotillav1.GrantLeaseRequest{Ttl: durationpb.New(ttl)}
		for node := range c.Nodes { // fills the caches of routes and keys
			_, err := on(node).GrantLease(t.Context(), request)
			require.NoError(t, err)
		}
		old, release := c.WaitLeader(t, tenantShard, time.Minute), make(chan struct{})
		inprocess.DiskOf(c.Nodes[old]).Inject(func(op simdisk.Op) error {
			if op.Kind == simdisk.Sync && strings.Contains(op.Path, "/log-0/") {
				stallUntil(release, op)
			}
			return nil
		})
		for range 4 {
			go func() { _, _ = on(old).GrantLease(t.Context(), request) }()
			<-time.After(500 * time.Millisecond)
		}
		next := old
		for ; next == old; <-time.After(10 * time.Millisecond) {
			for node := range c.Nodes {
				if node != old && c.Progress(node, tenantShard).Leader == c.Status(node).NodeID {
					next = node
				}
			}
		}
		leases, sent := on(next), time.Now()
		lease, err := leases.GrantLease(t.Context(), request)
		close(release)
		require.NoError(t, err)
		for err == nil {
			<-time.After(10 * time.Millisecond)
			_, err = leases.GetLease(t.Context(), &flotillav1.GetLeaseRequest{Id: lease.GetId()})
		}
		require.Equal(t, connect.CodeNotFound, connect.CodeOf(err))
		require.GreaterOrEqual(t, time.Since(sent), ttl+240*time.Millisecond, "the lease must last for its TTL plus the expiry margin")
	})
}
