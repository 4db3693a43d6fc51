package host

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/raftlog"
	"github.com/flotillakv/flotilla/shards/store"
)

// A DamagedLog is a log store that lacks something that was durable. Any of its replicas may have forgotten a vote or an entry.
type DamagedLog struct {
	// File and Reason say what is wrong.
	File, Reason string

	reader *raftlog.Reader
}

// Quarantine moves the store's files aside, and returns their new directory. From then on StartReplica rejects its replicas
// with a *shards.LogMissingError.
func (d *DamagedLog) Quarantine() (string, error) { return d.reader.Quarantine() }

// Verify compares the Raft logs of the replicas that ran on a node with their stored state (D2). It is for store.Config.Verify,
// and deletes no data. It calls damaged for each log store that is damaged, and stops at its error. If the state is damaged,
// it returns a *store.DamagedError.
func Verify(cfg Config, replicas []shards.ReplicaSpec, state store.Stored, damaged func(*DamagedLog) error) error {
	cfg = cfg.WithDefaults()
	logs, err := findLogs(cfg.WithDefaults().FS, cfg.Dir, nil)
	if err != nil {
		return fmt.Errorf("look at the Raft logs: %w", err)
	}
	// A shard's state belongs to its newest replica. An earlier one may still be marked if dropping it has failed.
	replicas = slices.DeleteFunc(slices.Clone(replicas), func(r shards.ReplicaSpec) bool {
		return slices.ContainsFunc(replicas, func(other shards.ReplicaSpec) bool { return other.Shard == r.Shard && other.Replica > r.Replica })
	})
	if logs == nil {
		return verifySnapshotFiles(cfg.Dir, replicas, state)
	}
	for number := range cfg.LogStores {
		var its []shards.ReplicaSpec
		for _, r := range replicas {
			if uint64(r.Shard)%cfg.LogStores == number {
				its = append(its, r)
			}
		}
		if err := verifyStore(cfg.Dir, number, its, state, damaged); err != nil {
			return err
		}
	}
	return nil
}

func verifyStore(dir string, number uint64, replicas []shards.ReplicaSpec, state store.Stored, damaged func(*DamagedLog) error) (err error) {
	log, err := raftlog.OpenReader(dir, number)
	if err != nil || log == nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	damage := log.Damage
	for _, r := range replicas {
		err := verifyReplica(dir, log, r, state)
		found, ok := errors.AsType[*raftlog.DamagedError](err)
		switch {
		case err != nil && !ok:
			return err
		case damage == nil:
			damage = found
		}
	}
	if damage == nil {
		return nil
	}
	return damaged(&DamagedLog{File: damage.File, Reason: damage.Reason, reader: log})
}

// verifyReplica returns a *raftlog.DamagedError or a *store.DamagedError, depending on which of the two is behind.
func verifyReplica(dir string, log *raftlog.Reader, r shards.ReplicaSpec, state store.Stored) error {
	shard := uint64(r.Shard)
	if !log.Has(shard, r.Replica) {
		return nil // StartReplica rejects it
	}
	applied, err := state.AppliedIndex(shard)
	if err != nil {
		return err
	}
	if last := log.LastIndex(shard, r.Replica); last < applied {
		return &raftlog.DamagedError{File: log.File(), Reason: fmt.Sprintf("the log of shard %d ends at entry %d, but entry %d was applied", shard, last, applied)}
	}
	if err := log.CheckEntries(shard, r.Replica); err != nil {
		return err
	}
	snapshot, err := log.GetSnapshot(shard, r.Replica)
	if err != nil || snapshot.Index == 0 {
		return err
	}
	if !snapshot.Dummy { // it came from a leader, and has the state until the engine shrinks it
		name := fmt.Sprintf("snapshot-%016X", snapshot.Index)
		pattern := snapshotsPattern(r) + "/" + name + "/" + name + ".gbsnap"
		size, err := sizeOfMatch(dir, pattern)
		if errors.Is(err, fs.ErrNotExist) {
			return &raftlog.DamagedError{File: filepath.Join(dir, pattern), Reason: "the snapshot is missing"}
		}
		if err != nil || size > shrunkSnapshotBytes {
			return err
		}
	}
	return verifyState(state, shard, applied, &snapshot)
}

// shrunkSnapshotBytes is the size of a snapshot file once the engine has removed the state from it. An empty table of
// sessions is left.
const shrunkSnapshotBytes = engineHeaderBytes + 16 + engineSumBytes + engineEndBytes

// verifyState checks a state against a snapshot that has no state of its own. The store was flushed before that was saved.
func verifyState(state store.Stored, shard, applied uint64, snapshot *raftpb.Snapshot) error {
	if applied >= snapshot.OnDiskIndex {
		return nil
	}
	return &store.DamagedError{
		File:   state.File,
		Reason: fmt.Sprintf("the state of shard %d ends at entry %d, but it was flushed up to entry %d", shard, applied, snapshot.OnDiskIndex),
	}
}

// verifySnapshotFiles is for the library's own log store, which cannot be read. The engine also describes each snapshot that a
// replica takes in a file.
func verifySnapshotFiles(dir string, replicas []shards.ReplicaSpec, state store.Stored) error {
	for _, r := range replicas {
		applied, err := state.AppliedIndex(uint64(r.Shard))
		if err != nil {
			return err
		}
		found, err := fs.Glob(os.DirFS(dir), snapshotsPattern(r)+"/snapshot-????????????????/snapshot.metadata")
		if err != nil {
			return err
		}
		for _, path := range found {
			content, err := os.ReadFile(filepath.Join(dir, path))
			if err != nil {
				return err
			}
			var snapshot raftpb.Snapshot
			if encoded, ok := cutStatusSum(content); !ok || snapshot.Unmarshal(encoded) != nil || !snapshot.Dummy {
				continue
			}
			if err := verifyState(state, uint64(r.Shard), applied, &snapshot); err != nil {
				return err
			}
		}
	}
	return nil
}

// snapshotsPattern matches the directory in which the engine keeps a replica's snapshots.
func snapshotsPattern(r shards.ReplicaSpec) string {
	return fmt.Sprintf("*/*/snapshot-part-*/snapshot-%d-%d", r.Shard, r.Replica)
}

// sizeOfMatch returns the size of the file that matches a pattern, or fs.ErrNotExist.
func sizeOfMatch(dir, pattern string) (int64, error) {
	found, err := fs.Glob(os.DirFS(dir), pattern)
	if err != nil {
		return 0, err
	}
	if len(found) == 0 {
		return 0, fs.ErrNotExist
	}
	info, err := os.Stat(filepath.Join(dir, found[0]))
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

// RemoveQuarantined deletes the log stores that DamagedLog.Quarantine has moved aside. Call it once all their replicas
// have been dropped or recovered.
func (h *Host) RemoveQuarantined() error { return raftlog.RemoveQuarantined(h.cfg.Dir) }
