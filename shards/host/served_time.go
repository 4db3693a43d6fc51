package host

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/host/internal/engine"
	"github.com/flotillakv/flotilla/shards/raft/replica"
)

const (
	// followerRunTicks is the number of Raft ticks for which a follower's shard clock keeps running after each message from the
	// leader. It is long enough to bridge a leadership transfer.
	followerRunTicks = 3
	// leaderRunMin is the minimum time for which a leader's shard clock keeps running after confirmLeading has found the shard
	// healthy. It spans several checks, because a busy node may miss some.
	leaderRunMin = 5 * leaseInterval
	// indefinitely is how long the shard clock keeps running after each piece of evidence of a quorum if the shard's feature
	// level is below levelOutageGrace. At those levels, the shard clock does not stop during an outage.
	indefinitely = 100 * 365 * 24 * time.Hour

	// The grace period after an outage is graceMin plus the outage's length, up to graceMax. It is longer after a longer outage,
	// because clients then wait longer between their attempts to reconnect.
	graceMin = time.Second
	graceMax = 5 * time.Second

	// An idle shard that has leases periodically writes its clock to the Raft log. The interval is between these two limits (see
	// logInterval). After a crash, the clock is set back by at most one interval.
	clockLogMin = 200 * time.Millisecond
	clockLogMax = 5 * time.Second
)

// servedTime runs a replica's clock only while there is evidence that the shard has a quorum, so that an outage expires no
// lease. For a follower, the evidence is a message from the leader. For a leader, it is that its followers respond and its
// log is not stuck. Evidence lasts only briefly, so a frozen process or disk stops the clock too.
//
// Detecting an outage and reconnecting after it both take time. Leases therefore also get a grace period.
type servedTime struct {
	clock   *replica.Clock
	replica *replica.Replica
	// isSplit reports whether the shard rejects writes because its replicas have diverged. Leases cannot be renewed then, so the
	// clock stops although the shard has a quorum.
	isSplit func() bool
	// leaderRun is how long a leader's clock keeps running after each piece of evidence that the shard has a quorum. It is longer
	// than the slowest disk sync that the election timeout is meant to tolerate.
	leaderRun time.Duration
	// silenceMax is the longest expected time between two responses from a healthy follower, which may have to wait for two slow
	// syncs.
	silenceMax time.Duration
	// checkingQuorum is set while checkQuorum runs.
	checkingQuorum atomic.Bool
	// pendingWrite is the log write that was in progress at the last check. Only confirmLeading uses it.
	pendingWrite uint64

	mu sync.Mutex
	// received is the index of the last command entry that this replica has received from a leader. Such entries carry the shard
	// clock.
	received uint64
	// electedAt is when this replica last became leader, and resumedAt is when the last outage ended.
	electedAt, resumedAt time.Time
	graceUntil           time.Time
}

// newServedTime returns a servedTime whose clock is stopped. The clock starts once there is evidence that the shard has a quorum.
func newServedTime(clock *replica.Clock, r *replica.Replica, isSplit func() bool, electionTimeout time.Duration) *servedTime {
	clock.RunFor(0)
	return &servedTime{clock: clock, replica: r, isSplit: isSplit, leaderRun: max(leaderRunMin, electionTimeout/4), silenceMax: electionTimeout / 2}
}

// confirmLeading checks that a leader's followers respond and that its log is not stuck. If so, it lets the shard clock keep
// running. It is called at least every leaseInterval.
func (sm *stateMaintenance) confirmLeading(ctx context.Context, s *shard) {
	if !s.leads() {
		return
	}
	if since := time.Now().Add(-s.served.silenceMax); s.followers.anySilentSince(since) {
		if s.served.checkingQuorum.CompareAndSwap(false, true) {
			sm.workers.Go(func() { s.checkQuorum(ctx, since) })
		}
		return
	}
	pending := sm.engine.PendingWrite(s.id)
	if pending == 0 || pending != s.served.pendingWrite {
		s.served.confirm(s.served.leaderRun)
	}
	s.served.pendingWrite = pending
}

// checkQuorum runs a ReadIndex round to find out whether the leader has a quorum although some followers are silent. If so, it
// forgets those followers, so that their silence no longer stops the shard clock.
func (s *shard) checkQuorum(ctx context.Context, silentSince time.Time) {
	defer s.served.checkingQuorum.Store(false)
	if s.reader.catchUp(ctx) == nil {
		s.followers.forgetSilentSince(silentSince)
	}
}

// confirmFollowing lets a follower's shard clock keep running if the given message comes from a current leader.
func (s *shard) confirmFollowing(m engine.Message) {
	if m.Kind != engine.Heartbeat && m.Kind != engine.Replicate || m.Term < s.leader.term.Load() {
		return
	}
	s.served.confirm(followerRunTicks * s.env.cfg.tick())
	if m.LastCommand != 0 {
		s.served.receive(m.LastCommand)
	}
}

func (t *servedTime) enabled() bool { return hasOutageGrace(t.replica.Level()) }

// confirm records evidence that the shard has a quorum, and lets the clock run for the given duration. If the clock had stopped,
// it also begins a grace period.
func (t *servedTime) confirm(d time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.enabled() {
		d = indefinitely
	} else if t.isSplit() {
		return
	}
	outage := t.clock.RunFor(d)
	if t.resumedAt.IsZero() {
		// This is the first evidence since the replica started. It does not know how long it was down, so it assumes a long
		// outage.
		outage = graceMax
	}
	if outage > 0 {
		t.resume(outage)
	}
}

// interrupt stops the clock and begins a grace period when the leader is lost. Even after a very short failover, the clients of
// the lost node need time to reconnect.
func (t *servedTime) interrupt() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.enabled() {
		t.resume(t.clock.RunFor(0))
	}
}

// resume begins the grace period that follows an outage of the given length. The caller holds mu.
func (t *servedTime) resume(outage time.Duration) {
	t.resumedAt = time.Now()
	if until := t.resumedAt.Add(min(graceMin+outage, graceMax)); until.After(t.graceUntil) {
		t.graceUntil = until
	}
}

func (t *servedTime) receive(index uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.received = max(t.received, index)
}

// elected starts the shard clock of a replica that has just become the leader.
func (t *servedTime) elected() {
	t.confirm(t.leaderRun)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.electedAt = time.Now()
	if t.enabled() && t.received > t.replica.AppliedIndex() {
		// This replica's estimate of the shard clock may be ahead of the clock in entries that it has received but not applied
		// yet. Leases could then expire early (invariant C1 of replica.Clock), so reset the clock to the last applied value.
		// Applying those entries advances it again.
		t.clock.Observe(0, t.replica.ClockMS())
	}
}

// grace returns the criteria for the leases that must be kept although they have expired. It returns nil outside a grace period.
func (t *servedTime) grace() *internalv1.LeaseGrace {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.enabled() || !time.Now().Before(t.graceUntil) {
		return nil
	}
	now := t.clock.NowMS()
	ago := func(d time.Duration) uint64 { return now - min(now, uint64(d.Milliseconds())) }
	// The extra millisecond covers rounding, so that a lease granted right after the outage gets no grace.
	return &internalv1.LeaseGrace{RenewedBeforeMs: ago(time.Since(t.resumedAt) + time.Millisecond), DeadlineAfterMs: ago(graceMax)}
}

// lateness takes the time by which a lease's expiry was delayed, and returns the part of that delay that a grace period does
// not explain.
func (t *servedTime) lateness(delay time.Duration) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return min(delay, max(time.Since(t.graceUntil), 0))
}

// logInterval returns how far the clock may run before its value is written to the Raft log. The interval is short right after an
// election or an outage, so that the logged clock advances even if every leader crashes soon after its election.
func (t *servedTime) logInterval() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	stable := min(time.Since(t.electedAt), time.Since(t.resumedAt))
	return min(max(stable/4, clockLogMin), clockLogMax)
}
