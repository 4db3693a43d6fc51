package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/raft/raftlog"
)

// HasLegacyLog reports whether the node's Raft logs are in dragonboat's built-in log store, which is the case if a version before
// 0.2.0 created them. That store cannot be scrubbed, frozen or read without the engine.
func (e *Engine) HasLegacyLog() bool { return e.log.ILogDB == nil }

// LogDir returns the directory of a shard's log.
func (e *Engine) LogDir(shard shards.ShardID) string {
	return cmp.Or(raftlog.Dir(e.log.ILogDB, uint64(shard)), e.cfg.Dir)
}

// PendingWrite identifies the write to a shard's log store that is in progress. It returns 0 if there is none.
func (e *Engine) PendingWrite(shard shards.ShardID) uint64 {
	return raftlog.PendingWrite(e.log.ILogDB, uint64(shard))
}

// LogBytes returns the size of the entries in all logs. It is 0 for a legacy log.
func (e *Engine) LogBytes() int64 { return raftlog.LiveBytes(e.log.ILogDB) }

// EntriesFitting returns how many of a replica's newest entries fit into the given size, and whether its log has older entries too.
func (e *Engine) EntriesFitting(shard shards.ShardID, replica uint64, bytes int64) (entries uint64, more bool) {
	return raftlog.Fitting(e.log.ILogDB, uint64(shard), replica, bytes)
}

// SyncTime returns the typical duration of a sync of the logs. See raftlog.SyncTime.
func (e *Engine) SyncTime() time.Duration { return raftlog.SyncTime(e.log.ILogDB) }

// TornTails returns the number of incomplete writes that were dropped from the logs at startup.
func (e *Engine) TornTails() int { return raftlog.TornTails(e.log.ILogDB) }

// ScrubBytes estimates how many bytes ScrubLogs reads.
func (e *Engine) ScrubBytes() int64 { return raftlog.ScrubBytes(e.log.ILogDB) }

// ScrubLogs verifies the checksums of all logs. See raftlog.Scrub.
func (e *Engine) ScrubLogs(ctx context.Context, pace func(bytes int) error) ([]raftlog.Finding, error) {
	return raftlog.Scrub(ctx, e.log.ILogDB, pace)
}

// A Log reads the log of a running replica. An entry appears in it after it is saved, and before it is acknowledged.
type Log struct{ reader dragonboat.ReadonlyLogReader }

// Log returns the log of a shard's replica, or an error if the replica is not running.
func (e *Engine) Log(shard shards.ShardID) (*Log, error) {
	reader, err := e.node.GetLogReader(uint64(shard))
	if err != nil {
		return nil, err
	}
	return &Log{reader}, nil
}

// Range returns the indexes of the first and last entries.
func (l *Log) Range() (first, last uint64) { return l.reader.GetRange() }

// CommitAtStart returns the commit index that was stored when the replica started.
func (l *Log) CommitAtStart() uint64 {
	state, _ := l.reader.NodeState()
	return state.Commit
}

// Term returns the term of an entry.
func (l *Log) Term(index uint64) (uint64, error) { return l.reader.Term(index) }

// Progress returns the positions of the last entry and of the applied one. The engine can apply a saved entry before it appears
// in the log. The last entry is then reported as applied, because a peer that is given no position would not wait for this log.
func (l *Log) Progress(applied uint64) shards.LogProgress {
	_, last := l.Range()
	return shards.LogProgress{End: l.position(last), Applied: l.position(min(applied, last))}
}

// position returns the term and index of an entry, or zero if the log lacks it.
func (l *Log) position(index uint64) shards.LogPosition {
	term, err := l.Term(index)
	if err != nil {
		return shards.LogPosition{}
	}
	return shards.LogPosition{Term: term, Index: index}
}

// A Replay describes how far a restarted replica must get before it has replayed all committed entries in its log. The applied
// index alone does not show this: the state may already be on disk, while the engine is still rebuilding the membership from the
// log.
type Replay struct {
	// Command is the index of the last entry for the state machine, or 0.
	Command uint64
	// Members is the index of the last membership change that is certain to take effect. A change is certain if it created the
	// group, or if a later change names it as its predecessor.
	Members uint64
	// Changed reports whether the log has another membership change after the one at Members. That change takes effect unless the
	// engine rejects it.
	Changed bool
}

// replayBytes is how much of the log is read at a time.
const replayBytes = 4 << 20

// Replay scans the entries between the two indexes, inclusive, and reports the last command and membership change among them.
func (l *Log) Replay(first, committed uint64) (r Replay, err error) {
	for next := max(first, 1); next <= committed; {
		entries, err := l.reader.Entries(next, committed+1, replayBytes)
		if first, _ := l.Range(); err != nil && first > next { // the engine has applied and compacted these entries in the meantime
			next = first
			continue
		}
		if err != nil || len(entries) == 0 {
			return r, err
		}

		for i := range entries {
			if err := r.add(&entries[i]); err != nil {
				return r, err
			}
		}
		next += uint64(len(entries))
	}
	return r, nil
}

func (r *Replay) add(entry *raftpb.Entry) error {
	if entry.Type != raftpb.ConfigChangeEntry {
		if len(entry.Cmd) > 0 {
			r.Command = entry.Index
		}
		return nil
	}

	var change raftpb.ConfigChange
	if err := change.Unmarshal(entry.Cmd); err != nil {
		return fmt.Errorf("entry %d: %w", entry.Index, err)
	}
	switch {
	case change.Initialize:
		r.Members, r.Changed = entry.Index, false
	// The engine rejects a change whose ConfigChangeId is below r.Members, because another change was made first. Only the other
	// changes are recorded.
	case change.ConfigChangeId >= r.Members:
		r.Members, r.Changed = change.ConfigChangeId, true
	}
	return nil
}

// Compaction selects the applied entries that CompactLog deletes. At most one field is set. The zero value deletes all.
type Compaction struct {
	// Keep is the number of applied entries to keep.
	Keep uint64
	// Through is the index of the last entry to delete.
	Through uint64
}

// Deletes returns how many entries the compaction deletes. The arguments are the index of the log's first entry, and the index up
// to which the state has been flushed.
func (c Compaction) Deletes(first, durable uint64) uint64 {
	last := c.Through
	if last == 0 && durable > c.Keep {
		last = durable - c.Keep
	}
	if first == 0 || last < first {
		return 0
	}
	return last - first + 1
}

var (
	// ErrAlreadyCompacted means that no entry has been applied since the last compaction.
	ErrAlreadyCompacted = errors.New("the log is already compacted")
	errPostponed        = errors.New("the Raft engine postponed the request")
)

// CompactLog flushes a replica's state and deletes applied entries. It returns the index up to which the state is durable.
// Only one call per shard may be in progress.
func (e *Engine) CompactLog(ctx context.Context, shard shards.ShardID, c Compaction, timeout time.Duration) (durable uint64, err error) {
	option := dragonboat.SnapshotOption{OverrideCompactionOverhead: true, CompactionOverhead: c.Keep, CompactionIndex: c.Through}
	request, err := e.node.RequestSnapshot(uint64(shard), option, timeout)
	if err != nil {
		return 0, fmt.Errorf("compact the log of shard %d: %w", shard, err)
	}
	defer request.Release()

	select {
	case result := <-request.ResultC():
		if result.Rejected() {
			return 0, ErrAlreadyCompacted
		}
		if !result.Completed() {
			return 0, errPostponed
		}
		return result.SnapshotIndex(), nil
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}
}
