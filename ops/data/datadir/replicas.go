package datadir

import (
	"cmp"
	"fmt"
	"slices"
	"sync"

	"github.com/flotillakv/flotilla/shards"
)

const replicasName = "replicas.json"

// Replica identifies a replica of a shard.
type Replica struct {
	// Shard is the shard's ID.
	Shard shards.ShardID `json:"shard"`
	// Replica is the replica's ID, which is never reused.
	Replica uint64 `json:"replica"`
}

// replicaSet records the replicas that were started in the directory.
//
// A replica's log holds its votes and acknowledged entries. Restarting it under the same ID without that log would
// violate Raft's guarantees. The set is stored outside the log, so that it survives the loss of the log.
type replicaSet struct {
	dir string

	// mu guards the following fields, and serializes writes.
	mu      sync.Mutex
	started []Replica
	// synced is set while the last write of this process has succeeded. Only then is started known to be on disk.
	synced bool
}

type replicasFile struct {
	Replicas []Replica `json:"replicas"`
}

func (s *replicaSet) open(dir string) error {
	s.dir = dir
	var file replicasFile
	_, err := readJSON(dir, replicasName, "replicas", &file)
	s.started = file.Replicas
	return err
}

// write replaces the file unless it is known to be up to date. The caller must hold mu.
func (s *replicaSet) write(started []Replica) error {
	if s.synced && slices.Equal(started, s.started) {
		return nil
	}
	s.synced = false
	if err := writeJSON(s.dir, replicasName, replicasFile{Replicas: started}); err != nil {
		return err
	}
	s.started, s.synced = started, true
	return nil
}

// MarkReplica durably records that a replica was started here. Its log must exist, or it will be considered lost.
func (d *Dir) MarkReplica(shard shards.ShardID, replica uint64) error {
	s := &d.replicas
	s.mu.Lock()
	defer s.mu.Unlock()
	mark := Replica{Shard: shard, Replica: replica}
	started := slices.Clone(s.started)
	if !slices.Contains(started, mark) {
		started = append(started, mark)
	}
	slices.SortFunc(started, func(a, b Replica) int {
		return cmp.Or(cmp.Compare(a.Shard, b.Shard), cmp.Compare(a.Replica, b.Replica))
	})
	if err := s.write(started); err != nil {
		return fmt.Errorf("mark replica %d of shard %d: %w", replica, shard, err)
	}
	return nil
}

// UnmarkReplica durably removes the mark. Call it after the replica has left its shard and its log is deleted.
func (d *Dir) UnmarkReplica(shard shards.ShardID, replica uint64) error {
	s, mark := &d.replicas, Replica{Shard: shard, Replica: replica}
	s.mu.Lock()
	err := s.write(slices.DeleteFunc(slices.Clone(s.started), func(r Replica) bool { return r == mark }))
	s.mu.Unlock()
	if err != nil {
		return fmt.Errorf("unmark replica %d of shard %d: %w", replica, shard, err)
	}
	return d.forgetOutdated(shard, replica) // last, because a trusted mark without a log means damage
}

// HasReplica reports whether a replica was started here. If so, it must not restart without its log.
func (d *Dir) HasReplica(shard shards.ShardID, replica uint64) bool {
	return slices.Contains(d.Replicas(), Replica{Shard: shard, Replica: replica})
}

// ReplicaSpecs returns the specs for restarting all Replicas.
func (d *Dir) ReplicaSpecs() (specs []shards.ReplicaSpec) {
	for _, r := range d.Replicas() {
		specs = append(specs, shards.ReplicaSpec{Shard: r.Shard, Replica: r.Replica, Again: true})
	}
	return specs
}

// Replicas returns all replicas that were ever started here, ordered by shard.
func (d *Dir) Replicas() []Replica {
	d.replicas.mu.Lock()
	defer d.replicas.mu.Unlock()
	return slices.Clone(d.replicas.started)
}
