package engine

import (
	"fmt"

	"github.com/lni/dragonboat/v4/raftpb"
)

// dragonboat calls a state machine's Sync method before each log compaction, after it has received a snapshot, and every three
// minutes. It applies no entries during the call, neither for that shard nor, in the periodic case, for the other shards of the
// same worker. A flush takes up to a second, so flushing in every call would pause writes for that long.
//
// What a restart requires is only this: the state on disk is at least as new as the newest snapshot in the log, unless that
// snapshot still has its data. The engine therefore flushes in two places:
//
//   - Before the log records a snapshot that the replica has taken itself, which never has data. That runs on a snapshot worker,
//     while the replica continues to apply entries. Entries are deleted only after the snapshot is recorded.
//   - In Sync, if the log has a snapshot that no flush has covered. dragonboat discards a received snapshot's data after that call.

// Sync implements statemachine.IOnDiskStateMachine.
func (m *stateMachine) Sync() error {
	if !m.log.isCovered(m.key, m.durable.Load()) {
		m.flush()
	}
	return nil
}

// flush makes all applied entries durable.
func (m *stateMachine) flush() {
	applied := m.AppliedIndex()
	if err := m.Replica.Sync(); err != nil {
		m.hooks.FlushFailed(err)
		return
	}
	m.durable.Store(applied)
}

// isCovered reports whether a state that is durable up to an index includes the newest snapshot in a replica's log. The answer
// is always false for dragonboat's built-in log store, which records snapshots without calling flushBefore.
func (l *safeLog) isCovered(replica replicaKey, durable uint64) bool {
	if l.ILogDB == nil {
		return false
	}
	snapshot, err := l.ILogDB.GetSnapshot(replica.shard, replica.replica)
	return err == nil && snapshot.OnDiskIndex <= durable
}

// flushBefore flushes the state of the replicas whose snapshots are about to be recorded.
func (l *safeLog) flushBefore(snapshots []raftpb.Update) error {
	for _, u := range snapshots {
		l.mu.Lock()
		state := l.states[replicaKey{u.ShardID, u.ReplicaID}]
		l.mu.Unlock()
		if state == nil {
			return fmt.Errorf("record a snapshot of shard %d: replica %d is not loaded", u.ShardID, u.ReplicaID)
		}
		state.flush()
	}
	return nil
}

func (l *safeLog) addState(state *stateMachine) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.states[state.key] = state
}

func (l *safeLog) removeState(state *stateMachine) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.states[state.key] == state { // the replica may already have started again
		delete(l.states, state.key)
	}
}
