package raftlog

import (
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
)

// The Raft library records the log store's name and format in its directory, and rejects a store with different values.
const (
	name   = "flotilla-segments"
	format = 1
)

// Factory returns the log store factory for dir, which is dragonboat's data directory. If that directory already contains a log
// in dragonboat's own format, Factory returns nil, which makes dragonboat keep using its built-in log store. dragonboat offers no
// way to migrate such a log.
func Factory(dir string, log *slog.Logger) (config.LogDBFactory, error) {
	return FactoryOn(vfs.Default, dir, log)
}

// FactoryOn is like Factory, but accesses files through the given file system. Tests pass a wrapper of the real file system that
// injects faults.
func FactoryOn(files vfs.FS, dir string, log *slog.Logger) (config.LogDBFactory, error) {
	former, err := find(dir, "logdb-0")
	if err != nil || len(former) > 0 {
		return nil, err
	}
	return factory{files, log}, nil
}

type factory struct {
	files vfs.FS
	log   *slog.Logger
}

// Name implements config.LogDBFactory.
func (factory) Name() string { return name }

// Create implements config.LogDBFactory.
func (f factory) Create(cfg config.NodeHostConfig, _ config.LogDBCallback, dirs, _ []string) (raftio.ILogDB, error) {
	var all logs
	for i := range cfg.Expert.LogDB.Shards {
		dir, err := makeDirectory(f.files, filepath.Join(dirs[0], storeName(i)))
		if err != nil {
			return nil, errors.Join(err, all.Close())
		}
		s, err := openStore(dir, usualSizes(), f.log)
		if err != nil {
			return nil, errors.Join(err, all.Close())
		}
		all = append(all, s)
	}
	return all, nil
}

// storeName is the name of a store's directory.
func storeName(number uint64) string { return fmt.Sprintf("log-%d", number) }

// TornTails returns the number of incomplete final writes that were dropped when the logs were opened. It is 0 unless
// Factory created the logs.
func TornTails(db raftio.ILogDB) (count int) {
	all, _ := db.(logs)
	for _, s := range all {
		count += s.tornTails
	}
	return count
}

// PendingWrite returns a number that identifies the write in progress in a shard's log, or 0 if there is none. If two calls
// return the same nonzero number, the same write has been in progress the whole time.
func PendingWrite(db raftio.ILogDB, shard uint64) uint64 {
	if all, ok := db.(logs); ok {
		if writes := all.of(shard).writes.Load(); writes%2 == 1 {
			return writes
		}
	}
	return 0
}

// Dir returns the directory of a shard's log. It returns "" if db is not one of this package's log stores.
func Dir(db raftio.ILogDB, shard uint64) string {
	if all, ok := db.(logs); ok {
		return all.of(shard).dir.path("")
	}
	return ""
}

// logs holds a node's stores. Shards are assigned to stores in the same way as dragonboat assigns them to its worker goroutines,
// so each worker normally writes to a single store.
type logs []*store

var _ raftio.ILogDB = logs(nil)

func (l logs) of(shard uint64) *store { return l[shard%uint64(len(l))] }

// Name implements raftio.ILogDB.
func (logs) Name() string { return name }

// BinaryFormat implements raftio.ILogDB.
func (logs) BinaryFormat() uint32 { return format }

// Close implements raftio.ILogDB.
func (l logs) Close() (err error) {
	for _, s := range l {
		err = errors.Join(err, s.close())
	}
	return err
}

// ListNodeInfo implements raftio.ILogDB.
func (l logs) ListNodeInfo() (list []raftio.NodeInfo, _ error) {
	for _, s := range l {
		s.mu.RLock()
		for id, r := range s.index.replicas {
			if r.bootstrap != nil {
				list = append(list, raftio.GetNodeInfo(id.shard, id.replica))
			}
		}
		s.mu.RUnlock()
	}
	return list, nil
}

// SaveBootstrapInfo implements raftio.ILogDB.
func (l logs) SaveBootstrapInfo(shard, replica uint64, bootstrap raftpb.Bootstrap) error {
	s := l.of(shard)
	return s.change(func() { s.batch.add(kindBootstrap, replicaID{shard, replica}, raftpb.MustMarshal(&bootstrap)) })
}

// GetBootstrapInfo implements raftio.ILogDB.
func (l logs) GetBootstrapInfo(shard, replica uint64) (bootstrap raftpb.Bootstrap, err error) {
	r := l.of(shard).replica(replicaID{shard, replica})
	if r.bootstrap == nil {
		return bootstrap, raftio.ErrNoBootstrapInfo
	}
	err = bootstrap.Unmarshal(r.bootstrap)
	return bootstrap, err
}

// SaveRaftState implements raftio.ILogDB.
func (l logs) SaveRaftState(updates []raftpb.Update, _ uint64) error {
	for len(updates) > 0 { // normally one iteration, because each worker thread uses one store
		s := l.of(updates[0].ShardID)
		n := slices.IndexFunc(updates, func(u raftpb.Update) bool { return l.of(u.ShardID) != s })
		if n < 0 {
			n = len(updates)
		}
		if err := s.save(updates[:n]); err != nil {
			return err
		}
		updates = updates[n:]
	}
	return nil
}

// IterateEntries implements raftio.ILogDB.
func (l logs) IterateEntries(entries []raftpb.Entry, size, shard, replica, low, high, sizeMax uint64) ([]raftpb.Entry, uint64, error) {
	return l.of(shard).entries(entries, size, replicaID{shard, replica}, low, high, sizeMax)
}

// ReadRaftState implements raftio.ILogDB.
func (l logs) ReadRaftState(shard, replica, snapshotIndex uint64) (raftio.RaftState, error) {
	r := l.of(shard).replica(replicaID{shard, replica})
	if raftpb.IsEmptyState(r.state) {
		return raftio.RaftState{}, raftio.ErrNoSavedLog
	}
	state := raftio.RaftState{State: r.state, FirstIndex: snapshotIndex}
	// An entry can be applied and included in a snapshot before its commit index is saved.
	state.State.Commit = max(r.state.Commit, snapshotIndex)
	if r.end() > snapshotIndex+1 {
		state.FirstIndex = max(r.first, snapshotIndex)
		state.EntryCount = r.end() - state.FirstIndex
	}
	return state, nil
}

// RemoveEntriesTo implements raftio.ILogDB.
func (l logs) RemoveEntriesTo(shard, replica, index uint64) error {
	s := l.of(shard)
	return s.change(func() { s.batch.add(kindDropped, replicaID{shard, replica}, nil, index) })
}

// CompactEntriesTo implements raftio.ILogDB. It does nothing, because the tidier frees space automatically.
func (logs) CompactEntriesTo(_, _, _ uint64) (<-chan struct{}, error) {
	done := make(chan struct{})
	close(done)
	return done, nil
}

// SaveSnapshots implements raftio.ILogDB.
func (l logs) SaveSnapshots(updates []raftpb.Update) error {
	for i := range updates {
		u := &updates[i]
		s, id := l.of(u.ShardID), replicaID{u.ShardID, u.ReplicaID}
		err := s.change(func() {
			if u.Snapshot.Index > s.index.of(id).snapshotIndex {
				s.addSnapshot(id, &u.Snapshot)
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// GetSnapshot implements raftio.ILogDB.
func (l logs) GetSnapshot(shard, replica uint64) (snapshot raftpb.Snapshot, err error) {
	if r := l.of(shard).replica(replicaID{shard, replica}); r.snapshot != nil {
		err = snapshot.Unmarshal(r.snapshot)
	}
	return snapshot, err
}

// RemoveNodeData implements raftio.ILogDB.
func (l logs) RemoveNodeData(shard, replica uint64) error {
	s, id := l.of(shard), replicaID{shard, replica}
	return s.change(func() {
		s.batch.add(kindRemoved, id, nil)
		delete(s.changes, id)
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.terms, id)
	})
}

// ImportSnapshot implements raftio.ILogDB, and always fails. Only the Raft library's tool for repairing a lost quorum calls it,
// and Flotilla uses host.StandIn instead of that tool.
func (logs) ImportSnapshot(raftpb.Snapshot, uint64) error {
	return fmt.Errorf("import a snapshot into the Raft log: %w", errors.ErrUnsupported)
}
