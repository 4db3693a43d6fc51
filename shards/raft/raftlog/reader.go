package raftlog

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
)

// quarantined is the text that is appended to the name of a store's directory when the store is quarantined. A number follows it.
const quarantined = ".damaged-"

// A Reader reads one store that is not in use. It changes no file, and also opens a store that is damaged.
type Reader struct {
	logs logs
	// Damage describes the damage to the store, or is nil. The reader can read the part of the log that precedes the damage.
	Damage *DamagedError
	// complete is true if the store is intact, or if only the contents of entries are damaged.
	complete bool
}

// OpenReader opens the store with the given number under dir, which is dragonboat's data directory. It returns nil if there is no
// such store.
func OpenReader(dir string, number uint64) (*Reader, error) {
	found, err := find(dir, storeName(number))
	if err != nil || len(found) == 0 {
		return nil, err
	}
	return openReader(found[0])
}

// OpenQuarantined opens the quarantined store that contains the log of the given replica. It returns nil if there is none.
func OpenQuarantined(dir string, shard, replica uint64) (*Reader, error) {
	found, err := find(dir, "log-*"+quarantined+"*")
	if err != nil {
		return nil, err
	}
	for _, path := range found {
		r, err := openReader(path)
		if err != nil || r.Has(shard, replica) {
			return r, err
		}
		if err := r.Close(); err != nil {
			return nil, err
		}
	}
	return nil, nil //nolint:nilnil // it is not an error if no quarantined store has the log
}

// RemoveQuarantined deletes all quarantined stores under dir, which is dragonboat's data directory.
func RemoveQuarantined(dir string) error {
	found, err := find(dir, "log-*"+quarantined+"*")
	for _, path := range found {
		err = errors.Join(err, os.RemoveAll(path))
	}
	return err
}

// find returns the paths of the stores whose names match a pattern. They are two levels down, because the Raft library creates
// a directory for the host, and another for the deployment inside it.
func find(dir, pattern string) ([]string, error) {
	found, err := fs.Glob(os.DirFS(dir), "*/*/"+pattern)
	for i, path := range found {
		found[i] = filepath.Join(dir, filepath.FromSlash(path))
	}
	return found, err
}

func openReader(path string) (*Reader, error) {
	dir, err := openDirectory(vfs.Default, path)
	if err != nil {
		return nil, err
	}
	s := newStore(dir, usualSizes(), slog.New(slog.DiscardHandler))
	found, err := s.scan()
	damage, damaged := errors.AsType[*DamagedError](err)
	if err != nil && !damaged {
		return nil, errors.Join(err, s.closeFiles())
	}
	return &Reader{logs: logs{s}, Damage: damage, complete: found.complete}, nil
}

// Has reports whether the store has the log of a replica.
func (r *Reader) Has(shard, replica uint64) bool {
	return r.logs[0].replica(replicaID{shard, replica}).bootstrap != nil
}

// LastIndex is the index of a replica's last entry, or of the snapshot that replaced its entries.
func (r *Reader) LastIndex(shard, replica uint64) uint64 {
	log := r.logs[0].replica(replicaID{shard, replica})
	return max(log.end()-1, log.snapshotIndex)
}

// File returns the path of the log's last segment.
func (r *Reader) File() string { return r.logs[0].segmentPath(r.logs[0].end().segment) }

// GetSnapshot works like the raftio.ILogDB method.
func (r *Reader) GetSnapshot(shard, replica uint64) (raftpb.Snapshot, error) {
	return r.logs.GetSnapshot(shard, replica)
}

// ReadRaftState works like the raftio.ILogDB method.
func (r *Reader) ReadRaftState(shard, replica, snapshotIndex uint64) (raftio.RaftState, error) {
	return r.logs.ReadRaftState(shard, replica, snapshotIndex)
}

// IterateEntries works like the raftio.ILogDB method.
func (r *Reader) IterateEntries(entries []raftpb.Entry, size, shard, replica, low, high, sizeMax uint64) ([]raftpb.Entry, uint64, error) {
	return r.logs.IterateEntries(entries, size, shard, replica, low, high, sizeMax)
}

// Quarantine durably renames the store's directory and returns the new path. The next start creates an empty store in its place,
// so all replicas that used this store lose their logs.
func (r *Reader) Quarantine() (string, error) {
	from := r.logs[0].dir.path("")
	for n := 1; ; n++ {
		to := fmt.Sprint(from, quarantined, n)
		err := os.Rename(from, to)
		if errors.Is(err, fs.ErrExist) {
			continue
		}
		if err != nil {
			return "", err
		}
		return to, fsync.DirWith(vfs.Default.OpenDir, filepath.Dir(to))
	}
}

// Close closes the files.
func (r *Reader) Close() error { return r.logs[0].closeFiles() }
