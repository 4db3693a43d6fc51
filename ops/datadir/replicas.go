package datadir

import (
	"cmp"
	"fmt"
	"slices"
	"sync"

	"github.com/flotillakv/flotilla/shards"
)

const replicasName = "replicas.json"

// Replica names a replica of a shard.
type Replica struct {
	// Shard is the shard.
	Shard shards.ShardID `json:"shard"`
	// Replica is the replica's number, which is never used again once the
	// replica is removed.
	Replica uint64 `json:"replica"`
}

// replicaSet is the replicas that were ever started in the directory.
//
// A replica has promised its shard what is in its log: whom it voted for, which
// entries it stored. Without the log it must not be started again under the
// same number, or it breaks those promises. The set is kept outside of the log
// so that it is still there when the log is not.
type replicaSet struct {
	dir string

	// mu guards what follows, and that one write follows the other.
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

// write replaces the file unless it is known to be up to date; it needs mu.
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

// MarkReplica records, durably, that the replica was started here. It is called
// once the replica's log exists: a mark without a log says that the log was lost.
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

// UnmarkReplica forgets, durably, that the replica was started here. It is called
// once the replica has left its shard and its log is removed.
func (d *Dir) UnmarkReplica(shard shards.ShardID, replica uint64) error {
	if err := d.forgetOutdated(shard, replica); err != nil {
		return err
	}
	s := &d.replicas
	s.mu.Lock()
	defer s.mu.Unlock()
	mark := Replica{Shard: shard, Replica: replica}
	started := slices.DeleteFunc(slices.Clone(s.started), func(r Replica) bool { return r == mark })
	if err := s.write(started); err != nil {
		return fmt.Errorf("unmark replica %d of shard %d: %w", replica, shard, err)
	}
	return nil
}

// HasReplica says whether the replica was ever started here. One that was, and
// whose log is gone, must not be started again.
func (d *Dir) HasReplica(shard shards.ShardID, replica uint64) bool {
	return slices.Contains(d.Replicas(), Replica{Shard: shard, Replica: replica})
}

// ReplicaSpecs returns Replicas as they are started again.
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
