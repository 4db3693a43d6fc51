package host

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host/internal/engine"
	"github.com/flotillakv/flotilla/shards/host/internal/lifecycle"
)

// Raft assumes that a replica keeps every entry that it has acknowledged, and remembers its votes. A replica whose disk was
// restored from an older copy does neither, so it could help to elect a leader that lacks committed entries.
//
// The leader's heartbeats reveal such a replica, because the commit index in a heartbeat is always an entry that the recipient
// has acknowledged. If the replica's log ends before that index, dragonboat would panic, and would do so again after every
// restart. The host therefore drops the heartbeat, and stops the replica permanently. Placement then adds a replacement with a
// new replica ID.
//
// A replacement requires a quorum. If a majority was restored, stopping those replicas would halt the shard. A replica therefore
// first ignores all messages for a while, as if its node had started later. A leader without a quorum steps down in that time.
// The replica then helps to elect only a leader that has the missing entries, and receives them from that leader. That
// restriction is stored on disk, because the leader may have failed by the time that the replica restarts.

// silentTimeouts is how long that silence lasts, in election timeouts. A leader without a quorum steps down within two.
const silentTimeouts = 3

// missingEntries records the first heartbeat that referred to an entry that the log lacks.
type missingEntries struct {
	// index is that heartbeat's commit index.
	index uint64
	// silentUntil is zero if the heartbeat arrived before the replica last started.
	silentUntil time.Time
	// unsaved is set while the index could not be written to disk.
	unsaved atomic.Bool
}

// forbids reports whether the replica must ignore a message.
func (e *missingEntries) forbids(m engine.Message, log *engine.Log) bool {
	switch {
	case time.Now().Before(e.silentUntil):
		return true
	case m.Kind == engine.PreVote, m.Kind == engine.Vote:
		return m.CandidateIndex < e.index
	case m.Kind == engine.PreVoteResponse, m.Kind == engine.TakeOver:
		_, last := log.Range()
		return last < e.index
	}
	return false
}

// rejects implements engine.Hooks.Rejects, which decides whether an incoming Raft message is dropped. It also passes each
// accepted message to the components that track the leader and the shard clock.
func (su *supervisor) rejects(m engine.Message) bool {
	s := su.replica(m.Shard, m.To)
	if s == nil {
		return false
	}
	if su.isLost(s, m.From) {
		return true
	}
	status, log := s.status(), s.log.Load()
	if log == nil || !status.MayVote() || m.Kind == engine.TakeOver && !status.MayLead() {
		return true // Raft resends the message if it is still needed
	}
	missing := s.missing.Load()
	if missing != nil && missing.forbids(m, log) || !s.admitsEntries(m.EntryBytes) {
		return true
	}
	if (m.Kind == engine.TakeOver || m.Kind == engine.PreVoteResponse) && !s.mayCampaign() {
		return true
	}

	s.confirmFollowing(m)
	su.leadership.observe(s, m)
	if m.Kind != engine.Heartbeat {
		return false
	}
	if _, last := log.Range(); m.Commit <= last {
		return false
	}

	if missing == nil || missing.silentUntil.IsZero() {
		su.noteMissing(s, missing, m.Commit)
	} else if s.transition(lifecycle.EntriesMissing) {
		su.failed <- s
	}
	return true
}

// noteMissing begins a replica's silence. known is what the replica had recorded before, or nil.
func (su *supervisor) noteMissing(s *shard, known *missingEntries, index uint64) {
	if known != nil {
		index = max(index, known.index)
	}
	missing := &missingEntries{index: index, silentUntil: time.Now().Add(silentTimeouts * su.cfg.ElectionTimeout)}
	if s.missing.CompareAndSwap(known, missing) {
		su.saveMissing(s, missing)
	}
}

// saveMissing writes the index to disk. If that fails, for example on a full disk, retrySaveMissing tries again.
func (su *supervisor) saveMissing(s *shard, missing *missingEntries) {
	err := su.markers.NoteMissingEntry(s.id, s.replicaID, missing.index)
	failedBefore := missing.unsaved.Swap(err != nil)
	if err == nil {
		return
	}
	if !failedBefore {
		s.logger().Error("cannot record that the replica lacks entries, and will keep trying", "err", err)
	}
	select {
	case su.saveFailed <- struct{}{}:
	default:
	}
}

// retrySaveMissing repeats the failed writes of saveMissing once per election timeout, until ctx is done.
func (su *supervisor) retrySaveMissing(ctx context.Context) {
	var retry <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-su.saveFailed:
			retry = time.After(su.cfg.ElectionTimeout)
		case <-retry:
			for _, s := range su.running() {
				if missing := s.missing.Load(); missing != nil && missing.unsaved.Load() {
					su.saveMissing(s, missing)
				}
			}
		}
	}
}

// loadMissing restores the restriction on a starting replica's votes, unless the replica has caught up.
func (su *supervisor) loadMissing(s *shard, log *engine.Log) {
	index := su.markers.MissingEntry(s.id, s.replicaID)
	if _, last := log.Range(); last < index {
		s.missing.Store(&missingEntries{index: index})
		s.logger().Warn("replica lacks entries that it has acknowledged, and votes only for a node that has them. If those nodes are lost, and you accept losing those writes, start this node with --accept-older-copy",
			"last_index", last, "missing_index", index)
	}
}

// retireFailed takes failed replicas out of service, until ctx is done. This needs its own goroutine, because failures are
// detected on the engine's goroutines, which must not block on the mutex supervisor.changing.
func (su *supervisor) retireFailed(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case s := <-su.failed:
			su.retire(s)
		}
	}
}

// retire takes a failed replica out of service. It keeps the replica's log and state, which only DropReplica deletes.
func (su *supervisor) retire(s *shard) {
	su.changing.Lock()
	defer su.changing.Unlock()
	if !su.isRunning(s) {
		return // it was dropped or restarted meanwhile
	}

	switch s.state() {
	case lifecycle.Halted:
		// A halted replica stays in the set of running replicas, so that nothing restarts or replaces it.
		s.watches.EndAll(s.checkHalted())
	case lifecycle.Damaged:
		su.noteDamagedLocked(s)
		su.stopLocked(s)
	default:
		s.logger().Error("replica lacks entries that it has acknowledged, possibly because its disk was restored from an older copy: it was stopped and must be replaced")
		su.distrustLocked(s.id, s.replicaID)
	}
}

// Distrust stops a replica that may have forgotten votes or entries because its disk was restored from an older copy.
// StartReplica rejects the replica from then on, until DropReplica has deleted it.
func (su *supervisor) Distrust(shard shards.ShardID, replica uint64) {
	su.changing.Lock()
	defer su.changing.Unlock()
	su.distrustLocked(shard, replica)
}

func (su *supervisor) distrustLocked(shard shards.ShardID, replica uint64) {
	su.distrusted[replicaKey{uint64(shard), replica}] = true
	// Record the decision on disk. It must survive a restart, because the next leader may not notice the missing entries.
	if err := su.markers.DistrustReplica(shard, replica); err != nil {
		su.log.Error("cannot record that a replica must not restart", "shard_id", uint64(shard), "replica_id", replica, "err", err)
	}
	if s := su.replica(shard, replica); s != nil {
		su.stopLocked(s)
	}
}

// Isolate blocks incoming messages for these shards, and unblocks all others. An isolated replica cannot vote, acknowledge
// entries or be elected, unless it is the only voter. Callers use this to keep a replica from harming its group until its data
// has been verified.
func (su *supervisor) Isolate(shards []shards.ShardID) { su.engine.Gate.Isolate(shards) }

// ElectableLogs describes the logs of the replicas that could be elected, once they are no longer isolated.
func (su *supervisor) ElectableLogs() map[shards.ShardID]shards.LogProgress {
	if su.Room() == shards.RoomForNothing {
		return nil
	}
	logs := make(map[shards.ShardID]shards.LogProgress)
	for _, s := range su.running() {
		if log := s.log.Load(); log != nil && s.status().MayVote() {
			logs[s.id] = log.Progress(s.replica.AppliedIndex())
		}
	}
	return logs
}

// RequireLogs makes the replicas of these shards campaign and vote only for a log that has reached the given position. It lifts
// that restriction for all other shards.
func (su *supervisor) RequireLogs(ends map[shards.ShardID]shards.LogPosition) {
	su.engine.Gate.RequireLogs(ends)
}
