package engine

import (
	"errors"
	"math"
	"sync"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/raft/raftlog"
)

// safeLog is the engine's view of the Raft logs. It hides damaged entries, on which the engine would panic, prevents log
// compaction for halted replicas, and flushes a replica's state before it records a snapshot (see durability.go). ILogDB is the
// underlying log, or nil if the node uses dragonboat's built-in log store.
type safeLog struct {
	raftio.ILogDB
	damaged chan struct{}

	mu sync.Mutex
	// frozen holds the replicas whose logs are frozen (see FreezeLog), each with the last snapshot that the engine tried to
	// save for it.
	frozen map[replicaKey]raftpb.Snapshot
	// states holds the state machines of the loaded replicas.
	states map[replicaKey]*stateMachine
}

func newSafeLog() *safeLog {
	return &safeLog{damaged: make(chan struct{}, 1), frozen: make(map[replicaKey]raftpb.Snapshot), states: make(map[replicaKey]*stateMachine)}
}

// safeLogFactory wraps the logs that the engine creates in a safeLog.
type safeLogFactory struct {
	config.LogDBFactory
	log *safeLog
}

// Create implements config.LogDBFactory.
func (f safeLogFactory) Create(cfg config.NodeHostConfig, busy config.LogDBCallback, dirs, fastDirs []string) (_ raftio.ILogDB, err error) {
	if f.log.ILogDB, err = f.LogDBFactory.Create(cfg, busy, dirs, fastDirs); err != nil {
		return nil, err
	}
	return f.log, nil
}

// IterateEntries implements raftio.ILogDB. If it meets a damaged entry, it returns the entries before it as if it had reached the
// size limit, and signals NeedsLogRepair. The engine asks again later. By then the host has compacted the log, so a follower that
// needs the entry gets a snapshot instead. IterateEntries avoids returning the error, because the engine would panic on it in
// almost all cases.
func (l *safeLog) IterateEntries(entries []raftpb.Entry, size, shard, replica, low, high, sizeMax uint64) ([]raftpb.Entry, uint64, error) {
	entries, size, err := l.ILogDB.IterateEntries(entries, size, shard, replica, low, high, sizeMax)
	if _, damaged := errors.AsType[*raftlog.DamagedError](err); !damaged {
		return entries, size, err
	}
	if sizeMax == 0 { // the engine wants only the term
		term := raftlog.Term(l.ILogDB, shard, replica, low)
		if term == 0 {
			return nil, 0, err
		}
		return append(entries, raftpb.Entry{Index: low, Term: term}), size, nil
	}
	select {
	case l.damaged <- struct{}{}:
	default:
	}
	return entries, math.MaxUint64, nil
}

// NeedsLogRepair returns a channel that is signaled when dragonboat needs a damaged entry.
func (e *Engine) NeedsLogRepair() <-chan struct{} { return e.log.damaged }

// FreezeLog makes the log store ignore a replica's new snapshots and log compactions. It is used for halted replicas. The engine
// counts the entries that a halted replica has skipped as applied. A snapshot that is already scheduled would therefore claim to
// include entries that the state lacks.
func (e *Engine) FreezeLog(shard shards.ShardID, replica uint64) {
	l := e.log
	l.mu.Lock()
	defer l.mu.Unlock()
	l.frozen[replicaKey{uint64(shard), replica}] = raftpb.Snapshot{}
}

// ThawLog undoes FreezeLog. The engine must have unloaded the replica.
func (e *Engine) ThawLog(shard shards.ShardID, replica uint64) { e.log.thaw(shard, replica) }

func (l *safeLog) thaw(shard shards.ShardID, replica uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.frozen, replicaKey{uint64(shard), replica})
}

func (l *safeLog) unsaved(shard, replica uint64) (snapshot raftpb.Snapshot, frozen bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	snapshot, frozen = l.frozen[replicaKey{shard, replica}]
	return snapshot, frozen
}

// SaveSnapshots implements raftio.ILogDB.
func (l *safeLog) SaveSnapshots(updates []raftpb.Update) error {
	if err := l.flushBefore(updates); err != nil {
		return err
	}

	var saved []raftpb.Update
	l.mu.Lock()
	for _, u := range updates {
		key := replicaKey{u.ShardID, u.ReplicaID}
		if _, frozen := l.frozen[key]; frozen {
			l.frozen[key] = u.Snapshot
		} else {
			saved = append(saved, u)
		}
	}
	l.mu.Unlock()
	return l.ILogDB.SaveSnapshots(saved)
}

// GetSnapshot implements raftio.ILogDB. For a frozen log, it returns the snapshot that SaveSnapshots kept only in memory, because
// the engine panics unless it can read back a snapshot that it has saved.
func (l *safeLog) GetSnapshot(shard, replica uint64) (raftpb.Snapshot, error) {
	snapshot, err := l.ILogDB.GetSnapshot(shard, replica)
	if unsaved, _ := l.unsaved(shard, replica); unsaved.Index > snapshot.Index {
		return unsaved, err
	}
	return snapshot, err
}

// RemoveEntriesTo implements raftio.ILogDB.
func (l *safeLog) RemoveEntriesTo(shard, replica, index uint64) error {
	if _, frozen := l.unsaved(shard, replica); frozen {
		return nil
	}
	return l.ILogDB.RemoveEntriesTo(shard, replica, index)
}

// RemoveNodeData implements raftio.ILogDB.
func (l *safeLog) RemoveNodeData(shard, replica uint64) error {
	l.thaw(shards.ShardID(shard), replica)
	return l.ILogDB.RemoveNodeData(shard, replica)
}
