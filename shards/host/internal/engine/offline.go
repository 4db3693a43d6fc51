package engine

import (
	"context"
	"errors"
	"fmt"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/lni/dragonboat/v4/statemachine"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/raft/raftlog"
	"github.com/flotillakv/flotilla/shards/raft/replica"
)

// The methods in this file access a log directly, so the engine must not be running its replica.

var errLegacyLog = errors.New("the Raft log has the legacy format")

// readableLog is implemented by the log store in use, and by a damaged log store that was moved aside (see
// raftlog.OpenQuarantined).
type readableLog interface {
	GetSnapshot(shard, replica uint64) (raftpb.Snapshot, error)
	ReadRaftState(shard, replica, snapshotIndex uint64) (raftio.RaftState, error)
	IterateEntries(entries []raftpb.Entry, size, shard, replica, low, high, sizeMax uint64) ([]raftpb.Entry, uint64, error)
}

// ApplyCommitted brings a replica's state up to date from its log, without running the replica. The state must already be open.
// It applies the committed entries that the state lacks, and stops at the first entry that cannot be read. If the replica has no
// current log, it uses a log that was moved aside as damaged. It returns the term of the last committed entry that it finds, or
// 0.
func (e *Engine) ApplyCommitted(ctx context.Context, shard shards.ShardID, replicaID uint64, state *replica.Replica) (term uint64, err error) {
	key := replicaKey{uint64(shard), replicaID}
	if !e.HasLegacyLog() && e.HasLog(shard, replicaID) {
		return applyCommitted(ctx, e.log.ILogDB, key, state)
	}

	log, err := raftlog.OpenQuarantined(e.cfg.Dir, key.shard, replicaID)
	if err != nil || log == nil {
		return 0, err
	}
	term, err = applyCommitted(ctx, log, key, state)
	return term, errors.Join(err, log.Close())
}

func applyCommitted(ctx context.Context, log readableLog, key replicaKey, state *replica.Replica) (term uint64, err error) {
	snapshot, err := log.GetSnapshot(key.shard, key.replica)
	if err != nil {
		return 0, err
	}
	stored, err := log.ReadRaftState(key.shard, key.replica, snapshot.Index)
	if errors.Is(err, raftio.ErrNoSavedLog) || state.AppliedIndex() < snapshot.OnDiskIndex {
		return 0, nil // the log has no entries, or its entries follow a snapshot that was never restored
	}
	if err != nil {
		return 0, err
	}

	// Start at the last applied entry, to learn its term.
	term, commit := snapshot.Term, stored.State.Commit
	for next := max(snapshot.Index+1, min(state.AppliedIndex(), commit)); next <= commit; next++ {
		entries, _, err := log.IterateEntries(nil, 0, key.shard, key.replica, next, next+1, 0)
		damaged := errors.As(err, new(*raftlog.DamagedError))
		if damaged && next <= state.AppliedIndex() {
			continue
		}
		if damaged || err == nil && len(entries) == 0 {
			break
		}
		if err := errors.Join(err, ctx.Err()); err != nil {
			return 0, err
		}

		term = entries[0].Term
		if err := applyEntry(&entries[0], state); err != nil {
			return 0, err
		}
	}
	return term, nil
}

// applyEntry applies an entry as dragonboat would. It skips entries that are already applied, and Raft's internal entries.
func applyEntry(entry *raftpb.Entry, state *replica.Replica) error {
	if entry.Index <= state.AppliedIndex() {
		return nil
	}
	command, err := commandOf(entry)
	if len(command) > 0 {
		_, err = state.Update([]statemachine.Entry{{Index: entry.Index, Cmd: command}})
	}
	return err
}

// commandOf returns the bytes that dragonboat passes to the state machine, or nil for one of Raft's own entries.
func commandOf(entry *raftpb.Entry) ([]byte, error) {
	switch {
	case entry.Type == raftpb.ConfigChangeEntry || len(entry.Cmd) == 0:
		return nil, nil
	case entry.Type != raftpb.EncodedEntry:
		return entry.Cmd, nil
	case entry.Cmd[0] != 0: // 0 is the header of an uncompressed entry
		return nil, fmt.Errorf("entry %d has the unknown encoding %d", entry.Index, entry.Cmd[0])
	default:
		return entry.Cmd[1:], nil
	}
}

// ResetLog gives a replica a new log in which it is the only member of its group. The log has only a snapshot, which refers to
// the state that has been flushed up to the given applied index. The call can be repeated after a crash.
func (e *Engine) ResetLog(shard shards.ShardID, replica, applied, term uint64) error {
	if e.HasLegacyLog() {
		return errors.New("the data directory has the Raft library's own log, which cannot be rebuilt")
	}
	logs, id := e.log.ILogDB, uint64(shard)
	former, err := logs.GetSnapshot(id, replica)
	if err != nil {
		return err
	}

	// The index must exceed that of the previous snapshot, because only a newer snapshot replaces a log.
	index := max(applied, former.Index+1)
	err = logs.SaveRaftState([]raftpb.Update{{
		ShardID: id, ReplicaID: replica, Term: term, Commit: index,
		Snapshot: raftpb.Snapshot{
			ShardID: id, Index: index, Term: term, OnDiskIndex: applied, Dummy: true, Type: raftpb.OnDiskStateMachine,
			Membership: raftpb.Membership{ConfigChangeId: index, Addresses: map[uint64]string{replica: e.cfg.NodeID}},
		},
	}}, 0)
	if err != nil {
		return err
	}

	// Save the bootstrap record last, because it makes HasLog return true. The log must be complete by then.
	return logs.SaveBootstrapInfo(id, replica, raftpb.NewBootstrapInfo(true, raftpb.OnDiskStateMachine, nil))
}

// LogEnd has the term and index of a log's last entry, and the log's commit index.
type LogEnd struct{ Term, Index, Committed uint64 }

// LogEnd describes the log of a stopped replica.
func (e *Engine) LogEnd(shard shards.ShardID, replica uint64) (LogEnd, error) {
	stored, err := e.readRaftState(shard, replica)
	if err != nil {
		return LogEnd{}, err
	}
	last := stored.FirstIndex + stored.EntryCount - 1
	return LogEnd{Term: raftlog.Term(e.log.ILogDB, uint64(shard), replica, last), Index: last, Committed: stored.State.Commit}, nil
}

// MarkCommitted raises a stopped replica's commit index to the index of an entry that is known to be committed. The replica's log
// may have a different entry at that index, so MarkCommitted first calls matches to confirm that the entry has the expected
// command. It returns false if the log lacks the entry.
func (e *Engine) MarkCommitted(shard shards.ShardID, replica, index uint64, matches func(command []byte) bool) (found bool, err error) {
	stored, err := e.readRaftState(shard, replica)
	if errors.Is(err, raftio.ErrNoSavedLog) {
		return false, nil
	}
	if err != nil || stored.State.Commit >= index {
		return true, err
	}
	if index >= stored.FirstIndex+stored.EntryCount {
		return false, nil
	}

	entries, _, err := e.log.ILogDB.IterateEntries(nil, 0, uint64(shard), replica, index, index+1, 0)
	if err != nil || len(entries) == 0 {
		return false, err
	}
	if command, err := commandOf(&entries[0]); err != nil || !matches(command) {
		return false, err
	}

	stored.State.Commit = index
	return true, e.log.SaveRaftState([]raftpb.Update{{ShardID: uint64(shard), ReplicaID: replica, State: stored.State}}, 0)
}

func (e *Engine) readRaftState(shard shards.ShardID, replica uint64) (raftio.RaftState, error) {
	if e.HasLegacyLog() {
		return raftio.RaftState{}, errLegacyLog
	}
	snapshot, err := e.log.ILogDB.GetSnapshot(uint64(shard), replica)
	if err != nil {
		return raftio.RaftState{}, err
	}
	return e.log.ReadRaftState(uint64(shard), replica, snapshot.Index)
}
