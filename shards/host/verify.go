package host

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host/internal/engine"
	"github.com/flotillakv/flotilla/shards/raft/raftlog"
	"github.com/flotillakv/flotilla/shards/store"
)

// A DamagedLog describes a log store that has lost data which had been synced to disk. Unless it can be repaired, any of its
// replicas may have forgotten a vote or an entry.
type DamagedLog struct {
	// File and Reason say what is wrong.
	File, Reason string
	// Repair removes the damage without losing anything. It is nil unless the stored state already reflects everything in the
	// damaged part of the log. Call it before Start, but only after the store has opened, because opening the store makes the
	// state durable.
	Repair func() error

	reader *raftlog.Reader
}

// Quarantine moves the damaged log store's files aside, and returns their new directory. From then on, StartReplica rejects the
// replicas of that log store with a *shards.LogMissingError.
func (d *DamagedLog) Quarantine() (string, error) { return d.reader.Quarantine() }

// Verify compares the Raft logs of the replicas that ran on a node with their stored state (D2). It is meant to be called from
// store.Config.Verify, and deletes no data. It calls the given function for each damaged log store, and stops if that function
// returns an error. If the state is damaged, it returns a *store.DamagedError.
func Verify(cfg Config, replicas []shards.ReplicaSpec, state store.Stored, damaged func(*DamagedLog) error) error {
	cfg = cfg.WithDefaults()
	logs, err := engine.FindLogs(cfg.FS, cfg.Dir, nil)
	if err != nil {
		return fmt.Errorf("inspect the Raft logs: %w", err)
	}
	// A shard's stored state belongs to its newest replica, so older replicas are skipped. An older replica can still be in the
	// list if an attempt to drop it has failed.
	replicas = slices.DeleteFunc(slices.Clone(replicas), func(r shards.ReplicaSpec) bool {
		return slices.ContainsFunc(replicas, func(other shards.ReplicaSpec) bool { return other.Shard == r.Shard && other.Replica > r.Replica })
	})
	if logs == nil {
		return verifySnapshotFiles(cfg.Dir, replicas, state)
	}
	for number := range cfg.LogStores {
		var inStore []shards.ReplicaSpec
		for _, r := range replicas {
			if uint64(r.Shard)%cfg.LogStores == number {
				inStore = append(inStore, r)
			}
		}
		if err := verifyStore(cfg, number, inStore, state, damaged); err != nil {
			return err
		}
	}
	return nil
}

func verifyStore(cfg Config, number uint64, replicas []shards.ReplicaSpec, state store.Stored, damaged func(*DamagedLog) error) (err error) {
	log, err := raftlog.OpenReader(cfg.Dir, number)
	if err != nil || log == nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	lost := false
	damage, applied := log.Damage, make(map[replicaKey]uint64)
	for _, r := range replicas {
		key := replicaKey{uint64(r.Shard), r.Replica}
		if !log.Has(key.shard, key.replica) {
			continue // the replica has no log at all, which StartReplica will detect
		}
		if applied[key], err = state.AppliedIndex(key.shard); err != nil {
			return err
		}
		needed, err := verifyReplica(cfg.Dir, log, r, state, applied[key])
		found, ok := errors.AsType[*raftlog.DamagedError](err)
		if err != nil && !ok {
			return err
		}
		damage, lost = cmp.Or(damage, found), lost || needed
	}
	if damage == nil {
		return nil
	}
	found := &DamagedLog{File: damage.File, Reason: damage.Reason, reader: log}
	if repair := log.PlanRepair(func(shard, replica uint64) uint64 { return applied[replicaKey{shard, replica}] }); repair != nil && !lost {
		found.Repair = func() error { return repair.Run(cfg.FS) }
	}
	return damaged(found)
}

// verifyReplica checks one replica's log against its stored state. It returns a *raftlog.DamagedError if the log lacks data, and
// a *store.DamagedError if the state does. The result needed is true if the state does not include the damaged part of the log,
// so that the log cannot be repaired. If the damage is an entry with a bad checksum, needed is false, because raftlog's
// PlanRepair makes that decision.
func verifyReplica(dir string, log *raftlog.Reader, r shards.ReplicaSpec, state store.Stored, applied uint64) (needed bool, err error) {
	shard := uint64(r.Shard)
	if last := log.LastIndex(shard, r.Replica); last < applied {
		return true, &raftlog.DamagedError{File: log.File(), Reason: fmt.Sprintf("the log of shard %d ends at entry %d, but entry %d was applied", shard, last, applied)}
	}
	snapshot, err := log.GetSnapshot(shard, r.Replica)
	if err != nil {
		return false, err
	}

	hasState := false
	if snapshot.Index != 0 && !snapshot.Dummy { // the snapshot was received from a leader
		if hasState, err = engine.CheckReceivedSnapshot(dir, r.Shard, r.Replica, snapshot.Index); err != nil {
			return applied < snapshot.OnDiskIndex, err
		}
	}
	if !hasState {
		err = verifyState(state, shard, applied, snapshot.OnDiskIndex)
	}
	return false, cmp.Or(err, log.CheckEntries(shard, r.Replica))
}

// verifyState checks that a shard's stored state has reached the index recorded in its latest snapshot. It is used for snapshots
// that contain no copy of the state. The store was flushed before such a snapshot was saved, so a state that is behind has lost
// data.
func verifyState(state store.Stored, shard, applied, flushed uint64) error {
	if applied >= flushed {
		return nil
	}
	return &store.DamagedError{
		File:   state.File,
		Reason: fmt.Sprintf("the state of shard %d ends at entry %d, but it was flushed up to entry %d", shard, applied, flushed),
	}
}

// verifySnapshotFiles is the fallback for a log in the legacy format, which cannot be read here. It checks the stored state only
// against the engine's snapshot files.
func verifySnapshotFiles(dir string, replicas []shards.ReplicaSpec, state store.Stored) error {
	for _, r := range replicas {
		applied, err := state.AppliedIndex(uint64(r.Shard))
		if err != nil {
			return err
		}
		flushed, err := engine.FlushedIndex(dir, r.Shard, r.Replica)
		if err = cmp.Or(verifyState(state, uint64(r.Shard), applied, flushed), err); err != nil {
			return err
		}
	}
	return nil
}
