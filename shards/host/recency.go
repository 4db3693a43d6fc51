package host

import (
	"cmp"
	"context"
	"errors"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host/internal/lifecycle"
)

// The store has no write-ahead log of its own, so after a crash a replica's state is older than what it served before. The newer
// changes exist only in the Raft log. To keep even serializable reads from going back in time, a replica serves nothing after a
// start until it has applied a commit index that a quorum confirms.
//
// If there is no quorum for Config.StaleAfter, old data is more useful than none. The replica then serves serializable reads
// from the state that it has, and reports shards.ReplicaStatus.Stale.

var errNoQuorum = errors.New("no quorum has responded")

// catchUp waits until the replica has applied everything that was committed before the call. The first call after a start also
// waits until the replica has compared its history with the other voters.
func (s *shard) catchUp(ctx context.Context) error {
	if err := s.checkHalted(); err != nil {
		return err
	}
	term := s.leader.term.Load()
	if err := s.reader.catchUp(ctx); err != nil {
		return cmp.Or(s.checkHalted(), err)
	}

	if s.state().IsBehind() {
		if err := s.history.awaitFirst(ctx); err != nil {
			return err
		}
		s.transition(lifecycle.CaughtUp)
	}
	if s.leader.caughtUpIn.Load() != term {
		// Comparing first avoids a write to shared memory on every read.
		s.leader.caughtUpIn.Store(term)
	}
	return nil
}

// catchUpUnlessLeading is a cheaper catchUp for watches, which a stream creates one at a time. It skips the ReadIndex round on a
// leader that has caught up in its term, hears from its followers, and is not behind any of them. Linearizable reads and waits must
// not use it, because a leader that was just deposed may not know that yet.
func (s *shard) catchUpUnlessLeading(ctx context.Context) error {
	announced := s.leader.announced.Load()
	if s.leadsQuorum() && s.leader.caughtUpIn.Load() == s.leader.term.Load() && s.hasAppliedAnnounced(announced) {
		return nil
	}
	if err := s.catchUp(ctx); err != nil {
		return err
	}
	s.leader.announcedApplied.Store(announced)
	return nil
}

// hasAppliedAnnounced reports whether the replica has applied a commit index that it has sent. Otherwise, a follower may be ahead.
func (s *shard) hasAppliedAnnounced(commit uint64) bool {
	// The applied index advances before a batch's events are published, so the batch must also have ended.
	return s.leader.announcedApplied.Load() >= commit || s.replica.AppliedIndex() >= commit && s.views.changes.Load()%2 == 0
}

// announces implements engine.Hooks.Announces. Each recipient has its own sending goroutine.
func (l *leadership) announces(id shards.ShardID, leader, commit uint64) {
	s := l.replica(id, leader)
	if s == nil {
		return
	}
	for {
		if old := s.leader.announced.Load(); old >= commit || s.leader.announced.CompareAndSwap(old, commit) {
			return
		}
	}
}

// hasAllWrites reports whether the replica is known to have applied all acknowledged writes. Without peers,
// only this replica acknowledges writes, after applying them. Once it has replayed its log, reads can
// therefore skip Raft.
func (s *shard) hasAllWrites() bool { return s.alone && s.state().IsCaughtUp() && s.leads() }

// hasGivenUpOnQuorum reports whether the replica has had no leader for Config.StaleAfter. Such a replica serves possibly stale
// data. The result is always false for an empty replica, which would wrongly report that no keys exist.
func (s *shard) hasGivenUpOnQuorum() bool {
	elapsed, leaderless := s.leaderlessFor()
	return leaderless && elapsed >= s.env.cfg.StaleAfter && !s.isEmpty()
}

// isStale reports whether the replica serves a state that may be older than the state that it served before it restarted.
func (s *shard) isStale() bool { return s.state().IsBehind() && s.hasGivenUpOnQuorum() }

// awaitSerializable waits until the replica may serve serializable reads.
func (s *shard) awaitSerializable(ctx context.Context) error {
	for s.state().IsBehind() && !s.isStale() {
		timeout := s.env.cfg.StaleAfter
		if elapsed, _ := s.leaderlessFor(); elapsed < timeout {
			timeout -= elapsed
		}

		waiting, cancel := context.WithTimeoutCause(ctx, timeout, errNoQuorum)
		err := s.catchUp(waiting)
		cancel()
		if err != nil && !errors.Is(err, errNoQuorum) && !s.isStale() {
			return err
		}
	}
	return nil
}

// waitReady waits until the replica has caught up and knows its leader, however many elections that takes.
func (s *shard) waitReady(ctx context.Context) error {
	for ; ; pacing.Sleep(ctx, s.env.cfg.RTT) {
		if err := s.failureError(); err != nil {
			return err
		}
		err := s.catchUp(ctx)
		if _, leaderless := errors.AsType[*shards.NotLeaderError](err); err != nil && !leaderless {
			return err
		}
		if err == nil && s.leader.id.Load() != 0 {
			// The engine may report the leader slightly after the replica has caught up, so the leader is checked separately.
			return nil
		}
	}
}
