package host

import (
	"errors"
	"math"
	"sync"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/flotillakv/flotilla/shards/raftlog"
)

// guardedLog is the engine's view of the Raft logs. It hides damaged entries, on which the engine would panic, and keeps the
// engine from compacting the log of a halted replica.
type guardedLog struct {
	raftio.ILogDB
	// damaged holds a token when the engine needs a damaged entry.
	damaged chan struct{}

	mu sync.Mutex
	// frozen has the halted replicas, each with the last snapshot that the engine tried to save for it.
	frozen map[replicaKey]raftpb.Snapshot
}

func newGuardedLog() *guardedLog {
	return &guardedLog{damaged: make(chan struct{}, 1), frozen: make(map[replicaKey]raftpb.Snapshot)}
}

// guardingFactory puts a guardedLog in front of the logs that the engine creates.
type guardingFactory struct {
	config.LogDBFactory
	guard *guardedLog
}

// Create implements config.LogDBFactory.
func (f guardingFactory) Create(cfg config.NodeHostConfig, busy config.LogDBCallback, dirs, fastDirs []string) (_ raftio.ILogDB, err error) {
	if f.guard.ILogDB, err = f.LogDBFactory.Create(cfg, busy, dirs, fastDirs); err != nil {
		return nil, err
	}
	return f.guard, nil
}

// IterateEntries implements raftio.ILogDB. It stops before a damaged entry as if it had reached the size limit, so the engine asks
// again later. By then repairLogs has compacted the log, and a follower that needs the entry gets a snapshot. An error would not do:
// the engine panics on it unless it is replicating and already has a snapshot.
func (g *guardedLog) IterateEntries(entries []raftpb.Entry, size, shard, replica, low, high, sizeMax uint64) ([]raftpb.Entry, uint64, error) {
	entries, size, err := g.ILogDB.IterateEntries(entries, size, shard, replica, low, high, sizeMax)
	if _, damaged := errors.AsType[*raftlog.DamagedError](err); !damaged {
		return entries, size, err
	}
	if sizeMax == 0 { // the engine wants only the term
		term := raftlog.Term(g.ILogDB, shard, replica, low)
		if term == 0 {
			return nil, 0, err
		}
		return append(entries, raftpb.Entry{Index: low, Term: term}), size, nil
	}
	select {
	case g.damaged <- struct{}{}:
	default:
	}
	return entries, math.MaxUint64, nil
}

// freeze stops saving a replica's snapshots and compactions. The engine counts the entries that a halted replica has skipped as
// applied, so a snapshot that is already scheduled would claim more than the state has.
func (g *guardedLog) freeze(s *shard) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.frozen[replicaKey{uint64(s.id), s.replicaID}] = raftpb.Snapshot{}
}

func (g *guardedLog) unsaved(shard, replica uint64) (snapshot raftpb.Snapshot, frozen bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	snapshot, frozen = g.frozen[replicaKey{shard, replica}]
	return snapshot, frozen
}

// SaveSnapshots implements raftio.ILogDB.
func (g *guardedLog) SaveSnapshots(updates []raftpb.Update) error {
	var saved []raftpb.Update
	g.mu.Lock()
	for _, u := range updates {
		key := replicaKey{u.ShardID, u.ReplicaID}
		if _, frozen := g.frozen[key]; frozen {
			g.frozen[key] = u.Snapshot
		} else {
			saved = append(saved, u)
		}
	}
	g.mu.Unlock()
	return g.ILogDB.SaveSnapshots(saved)
}

// GetSnapshot implements raftio.ILogDB. The engine panics unless it can read back the snapshot that it has saved.
func (g *guardedLog) GetSnapshot(shard, replica uint64) (raftpb.Snapshot, error) {
	snapshot, err := g.ILogDB.GetSnapshot(shard, replica)
	if unsaved, _ := g.unsaved(shard, replica); unsaved.Index > snapshot.Index {
		return unsaved, err
	}
	return snapshot, err
}

// RemoveEntriesTo implements raftio.ILogDB.
func (g *guardedLog) RemoveEntriesTo(shard, replica, index uint64) error {
	if _, frozen := g.unsaved(shard, replica); frozen {
		return nil
	}
	return g.ILogDB.RemoveEntriesTo(shard, replica, index)
}

// RemoveNodeData implements raftio.ILogDB.
func (g *guardedLog) RemoveNodeData(shard, replica uint64) error {
	g.mu.Lock()
	delete(g.frozen, replicaKey{shard, replica})
	g.mu.Unlock()
	return g.ILogDB.RemoveNodeData(shard, replica)
}
