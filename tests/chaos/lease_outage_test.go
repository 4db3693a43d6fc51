package chaos

import (
	"context"
	"strings"
	"sync"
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

// leaseCluster grants and inspects leases without renewing them.
type leaseCluster struct {
	*process.Cluster
	t *testing.T
}

func startLeaseCluster(t *testing.T, nodes int) leaseCluster {
	t.Helper()
	if !fakeclock.Active() {
		t.Skip("it measures durations, which depend on the load with a real clock")
	}
	c := process.NewCluster(t, nodes, "--data-shards", "1")
	c.WaitReplicated(t, 0, nodes, replicatedMax)
	operate(t, c, 0, "placement", "pause")
	<-time.After(30 * time.Second) // waits until the idle shard writes its clock to the Raft log only rarely
	return leaseCluster{c, t}
}

func (c leaseCluster) leases() flotillav1connect.LeaseServiceClient {
	leader := c.WaitLeader(c.t, tenantShard, time.Minute)
	return flotillav1connect.NewLeaseServiceClient(http2Client(), c.APIURLs(leader)[0], connect.WithInterceptors(process.Bearer(c.Info.APIKey)))
}

func (c leaseCluster) grant(ttl time.Duration) int64 {
	lease, err := c.leases().GrantLease(c.t.Context(), &flotillav1.GrantLeaseRequest{Ttl: durationpb.New(ttl)})
	require.NoError(c.t, err)
	return lease.GetId()
}

func (c leaseCluster) remaining(id int64) (_ time.Duration, exists bool) {
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	lease, err := c.leases().GetLease(ctx, &flotillav1.GetLeaseRequest{Id: id})
	if connect.CodeOf(err) != connect.CodeNotFound {
		require.NoError(c.t, err)
	}
	return lease.GetRemainingTtl().AsDuration(), err == nil
}

func (c leaseCluster) exists(id int64) bool {
	_, exists := c.remaining(id)
	return exists
}

// killFrom kills the nodes at the given index offsets from the leader (0 is the leader). It returns a function that restarts the
// first of them, which restores the quorum. Waiting for a second node would use up a varying part of the grace period.
func (c leaseCluster) killFrom(offsets ...int) (heal func()) {
	leader := c.WaitLeader(c.t, tenantShard, time.Minute)
	nodeAt := func(offset int) *process.Process { return c.Nodes[(leader+offset)%len(c.Nodes)] }
	var killed sync.WaitGroup // a simulated kill acts at once, but returns seconds later
	for _, offset := range offsets {
		killed.Go(func() { nodeAt(offset).Kill(c.t) })
	}
	killed.Wait()
	return func() {
		nodeAt(offsets[0]).Launch(c.t)
		nodeAt(offsets[0]).WaitReady(c.t)
	}
}

// requireLeasesSurvive checks that an outage of 40 s does not count toward a TTL, and that a grace period follows it.
func requireLeasesSurvive(t *testing.T, outage func(leaseCluster) (heal func())) {
	t.Helper()
	c := startLeaseCluster(t, 3)
	handle, err := c.Client(t, 0).Namespace(c.Info.Namespace).Leases.Hold(t.Context(), 10*time.Second, nil)
	require.NoError(t, err)
	long, renewed, abandoned := c.grant(30*time.Second), c.grant(time.Second), c.grant(time.Second)
	<-time.After(900 * time.Millisecond)

	heal := outage(c)
	<-time.After(40 * time.Second)
	require.Error(t, handle.Err(), "the SDK must report the lease as lost, because it cannot tell an outage from a partition")
	healing := time.Now()
	heal()

	<-time.After(time.Second) // without a grace period, the short leases would expire now
	remaining, _ := c.remaining(long)
	require.Greater(t, remaining, 25*time.Second-time.Since(healing))
	for range 10 {
		kept, err := c.leases().KeepAlive(t.Context(), &flotillav1.KeepAliveRequest{Ids: []int64{renewed}})
		require.NoError(t, err)
		require.Equal(t, time.Second, kept.GetLeases()[0].GetTtl().AsDuration())
		<-time.After(600 * time.Millisecond)
	}
	require.False(t, c.exists(abandoned))
}

func TestLeasesSurviveTheLossOfBothFollowers(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		requireLeasesSurvive(t, func(c leaseCluster) func() { return c.killFrom(1, 2) })
	})
}

func TestLeasesSurviveTheLossOfTheLeaderAndAFollower(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		requireLeasesSurvive(t, func(c leaseCluster) func() { return c.killFrom(0, 1) })
	})
}

func TestLeasesSurviveWhileARestartedNodeWaitsForAQuorum(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		requireLeasesSurvive(t, func(c leaseCluster) func() {
			first := c.Nodes[c.WaitLeader(t, tenantShard, time.Minute)]
			heal := c.killFrom(1, 2)
			first.Kill(t)
			first.Launch(t)
			return heal
		})
	})
}

func TestLeasesSurviveAStallOfAllDisks(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		requireLeasesSurvive(t, func(c leaseCluster) func() {
			release := make(chan struct{})
			for _, node := range c.Nodes {
				inprocess.DiskOf(node).Inject(func(op simdisk.Op) error {
					if op.Kind == simdisk.Sync && strings.Contains(op.Path, "/log-0/") {
						stallUntil(release, op)
					}
					return nil
				})
			}
			// Send a write, because the disks stall only once they have something to sync.
			leases := c.leases()
			go func() {
				_, _ = leases.GrantLease(t.Context(), &flotillav1.GrantLeaseRequest{Ttl: durationpb.New(time.Second)})
			}()
			return func() { close(release) }
		})
	})
}

// An unrenewed lease must expire even if the leader is killed again and again. Each leader is killed before the grace period that leases
// get after an election has ended. It is also killed before it is due to record the shard's clock in the Raft log, which an idle shard
// does periodically.
func TestAbandonedLeaseExpiresUnderRepeatedElections(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		for _, nodes := range []int{1, 3} {
			const ttl = 8 * time.Second
			c := startLeaseCluster(t, nodes)
			began, id := time.Now(), c.grant(ttl)
			elections := 0
			for ; c.exists(id); elections++ {
				require.Less(t, elections, 20)
				c.killFrom(0)()
				<-time.After(time.Second)
			}
			require.Greater(t, time.Since(began), ttl)
			t.Logf("with %d nodes, it expired after %s and %d elections", nodes, time.Since(began), elections)
		}
	})
}
