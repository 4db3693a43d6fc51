package host_test

import (
	"context"
	"io"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

func (n *node) propose(ns uint64, c *internalv1.Command) {
	n.t.Helper()
	c.NamespaceId, c.Epoch = ns, 1
	_, err := n.host.Propose(n.t.Context(), dataShard, "tenant", c)
	require.NoError(n.t, err)
}

func (n *node) grant(ns uint64, id, ttlSeconds int64) {
	n.t.Helper()
	n.propose(ns, &internalv1.Command{Operation: &internalv1.Command_GrantLease{GrantLease: &internalv1.GrantLease{
		Request:   &flotillav1.GrantLeaseRequest{Id: id, Ttl: &durationpb.Duration{Seconds: ttlSeconds}},
		LeasesMax: 10,
	}}})
}

func (n *node) putOn(ns uint64, lease int64, key string) {
	n.t.Helper()
	c := putCommand(ns, key, "v")
	c.GetPut().Lease = lease
	n.propose(ns, c)
}

// remaining returns a lease's remaining TTL. ok is false if the lease does not exist.
func (n *node) remaining(ns uint64, id int64) (d time.Duration, ok bool) {
	n.t.Helper()
	d, err := n.lookRemaining(ns, id)
	if err != nil {
		require.ErrorIs(n.t, err, mvcc.ErrLeaseNotFound)
	}
	return d, err == nil
}

// lookRemaining is like remaining, but returns an error instead of failing the test, so it can be used for polling.
func (n *node) lookRemaining(ns uint64, id int64) (d time.Duration, err error) {
	response, err := n.host.Query(n.t.Context(), dataShard, tenancy.NamespaceID(ns), shards.Linearizable, &flotillav1.GetLeaseRequest{Id: id})
	lease, _ := response.(*flotillav1.GetLeaseResponse)
	return lease.GetRemainingTtl().AsDuration(), err
}

// awaitGone waits until a key no longer exists.
func (n *node) awaitGone(ns uint64, key string) {
	n.t.Helper()
	require.Eventually(n.t, func() bool {
		kv, err := n.look(ns, key)
		return err == nil && kv == nil
	}, waitMax, time.Millisecond)
}

func TestHostExpiresLeasesOnTime(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		n := newNode(t, host.Config{})
		asked := time.Now()
		n.grant(1, 7, 1)
		granted := time.Now()
		n.putOn(1, 7, "k")
		n.grant(1, 8, 3600)
		n.awaitGone(1, "k")
		require.Greater(t, time.Since(granted), time.Second, "the lease must not expire before its TTL")
		t.Logf("the lease expired %v after its TTL", time.Since(asked)-time.Second)
		require.Eventually(t, func() bool { // the metric is updated after the key is deleted
			return n.measured("flotilla_lease_end_delay_seconds").GetSampleCount() == 1
		}, waitMax, time.Millisecond)
		_, ok := n.remaining(1, 7)
		require.False(t, ok)
		left, ok := n.remaining(1, 8)
		require.True(t, ok)
		require.InDelta(t, time.Hour, left, float64(time.Minute))
		require.LessOrEqual(t, left, time.Hour)
	})
}

// Timers share the check with leases. Waiting for the next regular check would add up to 100 ms to each due message.
// The test never uses the real clock, on which a busy machine would cause a similar delay.
func TestDeadlinesDoNotWaitForTheRegularCheck(t *testing.T) {
	fakeclock.TestAt(t, time.Now(), func(t *testing.T) {
		t.Helper()
		n := newNode(t, host.Config{})
		for id := int64(1); id <= 5; id++ {
			granted := time.Now()
			n.grant(1, id, 1)
			n.putOn(1, id, "k")
			n.awaitGone(1, "k")
			require.InDelta(t, 1250*time.Millisecond, time.Since(granted), float64(25*time.Millisecond), "the TTL and its margin")
		}
	})
}

// A restart extends a lease by the downtime. It does not shorten the lease, lose it, or reset its TTL.
func TestRestartExtendsLeasesByTheDowntime(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		n := newNode(t, host.Config{})
		n.grant(1, 7, 1000)
		n.grant(1, 8, 2)
		granted := time.Now()
		n.putOn(1, 8, "k")
		require.Eventually(t, func() bool {
			left, err := n.lookRemaining(1, 7)
			return err == nil && left < 999*time.Second
		}, waitMax, 10*time.Millisecond)
		before, _ := n.remaining(1, 7)
		n.stop()
		const downtime = 15 * time.Second
		<-time.After(downtime)
		n.start()
		after, ok := n.remaining(1, 7)
		require.True(t, ok)
		require.LessOrEqual(t, after, before, "the shard clock is saved on shutdown")
		require.Less(t, before-after, 10*time.Second, "downtime does not count against the TTL")
		require.NotNil(t, n.get(1, "k"))
		n.awaitGone(1, "k")
		require.Greater(t, time.Since(granted), downtime+2*time.Second)
	})
}

// Lease renewal and expiry must still work on a full disk. Otherwise, either all leases would expire, or none would.
func TestLeasesRenewAndExpireOnAFullDisk(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		n := newNode(t, host.Config{})
		n.grant(1, 7, 1)
		n.putOn(1, 7, "k")
		n.host.SetRoom(shards.RoomForMaintenance)
		n.propose(1, &internalv1.Command{Operation: &internalv1.Command_KeepAlive{
			KeepAlive: &flotillav1.KeepAliveRequest{Ids: []int64{7}},
		}})
		n.awaitGone(1, "k")
	})
}

// A leader stalls while it proposes an entry whose timestamp is an hour ahead. Meanwhile, a new leader grants a lease and then transfers
// leadership back to the old leader. The stalled entry must not advance the shard's clock, because that would shorten the lease.
func TestReelectedLeaderShortensNoLease(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		if !fakeclock.Active() {
			t.Skip("it requires the fake clock")
		}
		g := newGroup(t, host.Config{})
		n1, n2, _ := g.three()
		synctest.Wait()
		stalled, resume := context.WithCancel(t.Context())
		n1.StallNextEntry(dataShard, time.Hour, func() { <-stalled.Done() })
		proposed := make(chan struct{})
		go func() {
			defer close(proposed)
			_, _ = n1.Propose(t.Context(), dataShard, "tenant", putCommand(10, "a", "stalled"))
		}()
		synctest.Wait()

		require.NoError(t, n1.TransferLeader(g.ctx(), dataShard, 2))
		synctest.Wait()
		successor := &node{t: t, host: n2}
		successor.grant(1, 7, 600)
		_ = n2.TransferLeader(g.ctx(), dataShard, 1) // may fail during the stall
		resume()
		<-proposed
		synctest.Wait()

		require.NoError(t, n2.TransferLeader(g.ctx(), dataShard, 1))
		g.put([]*host.Host{n1}, "a", "after")
		remaining, _ := successor.remaining(1, 7)
		require.Greater(t, remaining, 5*time.Minute)
	})
}

func TestPostponedLeaseExpiryIsLoggedOncePerMinute(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		if !fakeclock.Active() {
			t.Skip("it requires the fake clock")
		}
		var warnings atomic.Int64
		n := newNode(t, host.Config{})
		n.stop()
		//nolint:sloglint // DiscardHandler would not call ReplaceAttr, which counts the messages
		n.log = slog.New(slog.NewTextHandler(io.Discard, &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			if a.Value.String() == "lease expiry postponed" {
				warnings.Add(1)
			}
			return a
		}}))
		n.start()
		n.grant(1, 7, 3600)
		n.host.SetVerdict(dataShard, shards.VerdictSplit)
		<-time.After(90 * time.Second)
		require.EqualValues(t, 2, warnings.Load())
	})
}
