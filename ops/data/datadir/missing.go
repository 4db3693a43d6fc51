package datadir

import (
	"fmt"
	"slices"
	"sync"

	"github.com/flotillakv/flotilla/shards"
)

// missingName is separate from startsName, because released versions reject unknown fields.
const missingName = "missing.json"

// missingEntries records the replicas whose logs were found to lack entries that they had acknowledged. If a replica forgot that
// in a restart, it could help to elect a leader without those entries.
type missingEntries struct {
	dir string

	// mu guards the following fields, and serializes writes.
	mu   sync.Mutex
	file missingFile
	// exists is false in most directories, because the file is created only when it is needed.
	exists bool
	// synced is set while file is known to be on disk: there is none, or the last write of this process has succeeded.
	synced bool
}

type missingFile struct {
	Replicas []requiredIndex `json:"replicas"`
}

type requiredIndex struct {
	Replica
	// Index is a committed entry that the replica's log lacked.
	Index uint64 `json:"index"`
}

func (m *missingEntries) open(dir string) error {
	found, err := readJSON(dir, missingName, "missing entries", &m.file)
	m.dir, m.exists, m.synced = dir, found, !found
	return err
}

// write replaces the file. The caller must hold mu.
func (m *missingEntries) write(replicas []requiredIndex) error {
	m.synced = false
	if err := writeJSON(m.dir, missingName, missingFile{replicas}); err != nil {
		return fmt.Errorf("write the missing entries of the data directory: %w", err)
	}
	m.file.Replicas, m.exists, m.synced = replicas, true, true
	return nil
}

// NoteMissingEntry durably records that a replica's log lacks a committed entry.
func (d *Dir) NoteMissingEntry(shard shards.ShardID, replica, index uint64) error {
	m, r := &d.missing, Replica{Shard: shard, Replica: replica}
	m.mu.Lock()
	defer m.mu.Unlock()
	others := slices.DeleteFunc(slices.Clone(m.file.Replicas), func(e requiredIndex) bool { return e.Replica == r })
	return m.write(append(others, requiredIndex{r, index}))
}

// MissingEntry returns the index from the last NoteMissingEntry, or 0. The replica may have received that entry since.
func (d *Dir) MissingEntry(shard shards.ShardID, replica uint64) uint64 {
	d.missing.mu.Lock()
	defer d.missing.mu.Unlock()
	for _, e := range d.missing.file.Replicas {
		if e.Replica == (Replica{Shard: shard, Replica: replica}) {
			return e.Index
		}
	}
	return 0
}

// keep durably deletes the records of all other replicas.
func (m *missingEntries) keep(keep func(Replica) bool) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	kept := slices.DeleteFunc(slices.Clone(m.file.Replicas), func(e requiredIndex) bool { return !keep(e.Replica) })
	if m.synced && len(kept) == len(m.file.Replicas) {
		return nil
	}
	return m.write(kept)
}
