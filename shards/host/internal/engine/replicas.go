package engine

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/statemachine"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/raft/replica"
)

// ErrStillLoaded means that a stopped replica cannot start again yet, because one of the engine's worker goroutines has not
// released it yet.
var ErrStillLoaded = dragonboat.ErrShardAlreadyExist

// ReplicaConfig describes a replica to start.
type ReplicaConfig struct {
	Shard   shards.ShardID
	Replica uint64
	// Bootstrap makes a replica without a log the only member of a new group. Otherwise, it joins an existing group.
	Bootstrap     bool
	ElectionTicks uint64
	// The engine compacts the log by itself after every SnapshotEntries entries, and then keeps KeptEntries entries.
	SnapshotEntries, KeptEntries uint64
	// State is the replica's state machine. The caller must have opened it, because dragonboat would exit the process if it
	// opened the state itself and failed.
	State *replica.Replica
	Hooks ApplyHooks
}

// ApplyHooks let the host observe and stop one replica's state machine. dragonboat panics on any error from a state
// machine, so errors go to the host instead.
type ApplyHooks interface {
	// Loaded is called when the engine has taken over the state, and Unloaded when it no longer uses it.
	Loaded()
	Unloaded()
	// BeginApply is called before a batch of entries is applied, with the index of the batch's last entry. The entries are
	// already saved in the log. If it returns false, the batch is skipped.
	BeginApply(last uint64) bool
	// EndApply follows each BeginApply that returned true.
	EndApply(Batch)
	// BeginRestore and EndRestore are called before and after a snapshot replaces the state.
	BeginRestore()
	EndRestore()
	// Failed reports an error that occurred while applying entries or restoring a snapshot. The host must stop the replica before
	// Failed returns.
	Failed(error)
	// FlushFailed reports that the state could not be flushed to disk. It must exit the process, because the engine would go on
	// to delete log entries that the state still needs.
	FlushFailed(error)
}

// Batch counts the entries, commands and bytes that were applied together. All counts are zero after an error.
type Batch struct{ Entries, Commands, Bytes int }

// HasLog reports whether the node has the Raft log of a replica.
func (e *Engine) HasLog(shard shards.ShardID, replica uint64) bool {
	return e.node.HasNodeInfo(uint64(shard), replica)
}

// StartReplica starts a replica. It returns before the log is replayed.
func (e *Engine) StartReplica(cfg ReplicaConfig) error {
	isNew := !e.HasLog(cfg.Shard, cfg.Replica)
	var members map[uint64]dragonboat.Target
	if isNew && cfg.Bootstrap {
		members = map[uint64]dragonboat.Target{cfg.Replica: e.cfg.NodeID}
	}

	create := func(uint64, uint64) statemachine.IOnDiskStateMachine {
		return &stateMachine{Replica: cfg.State, key: replicaKey{uint64(cfg.Shard), cfg.Replica}, hooks: cfg.Hooks, streams: e.Streams, log: e.log}
	}
	return e.node.StartOnDiskReplica(members, isNew && !cfg.Bootstrap, create, config.Config{
		ReplicaID: cfg.Replica, ShardID: uint64(cfg.Shard), IsNonVoting: cfg.Replica != shards.FirstReplica,
		ElectionRTT: cfg.ElectionTicks, HeartbeatRTT: HeartbeatTicks,
		CheckQuorum: true, PreVote: true, OrderedConfigChange: true,
		SnapshotEntries: cfg.SnapshotEntries, CompactionOverhead: cfg.KeptEntries,
		MaxInMemLogSize: 64 << 20, // limits the entries that are not applied yet
	})
}

// StopReplica stops a replica and keeps its log. It succeeds if the replica has already stopped, as it does by itself
// when it applies its own removal.
func (e *Engine) StopReplica(shard shards.ShardID, replica uint64) error {
	if err := e.node.StopReplica(uint64(shard), replica); !errors.Is(err, ErrNotFound) {
		return err
	}
	return nil
}

// RemoveLog deletes the log and the snapshots of a stopped replica. ctx must have a deadline.
func (e *Engine) RemoveLog(ctx context.Context, shard shards.ShardID, replica uint64) error {
	return e.node.SyncRemoveData(ctx, uint64(shard), replica)
}

// ForgetRemoval allows a replica ID to be used again after RemoveLog. When dragonboat removes a replica, it leaves a flag file in
// the replica's snapshot directory, and rejects the ID as long as that file exists. ForgetRemoval deletes the directory.
func (e *Engine) ForgetRemoval(shard shards.ShardID, replica uint64) error {
	marked, err := fs.Glob(os.DirFS(e.cfg.Dir), snapshotsPattern(shard, replica))
	if err != nil {
		return fmt.Errorf("find the files of removed replicas: %w", err)
	}
	for _, dir := range marked {
		if err := os.RemoveAll(filepath.Join(e.cfg.Dir, filepath.FromSlash(dir))); err != nil {
			return fmt.Errorf("delete the files of removed replicas: %w", err)
		}
	}
	return nil
}

// stateMachine is dragonboat's view of a replica.
type stateMachine struct {
	*replica.Replica
	key     replicaKey
	hooks   ApplyHooks
	streams *Streams
	log     *safeLog
	// durable is the applied index as of the last flush, or 0 before the first.
	durable atomic.Uint64
}

// Open implements statemachine.IOnDiskStateMachine.
func (m *stateMachine) Open(<-chan struct{}) (uint64, error) {
	m.log.addState(m)
	m.hooks.Loaded()
	return m.AppliedIndex(), nil
}

// Close implements statemachine.IOnDiskStateMachine.
func (m *stateMachine) Close() error {
	m.log.removeState(m)
	m.hooks.Unloaded()
	return m.Replica.Close()
}

// Update implements statemachine.IOnDiskStateMachine.
func (m *stateMachine) Update(entries []statemachine.Entry) ([]statemachine.Entry, error) {
	if !m.hooks.BeginApply(entries[len(entries)-1].Index) {
		return entries, nil
	}
	applied, err := m.Replica.Update(entries)

	batch := Batch{Entries: len(applied)}
	for i := range applied {
		batch.Commands += int(applied[i].Result.Value)
		batch.Bytes += len(applied[i].Cmd)
	}
	m.hooks.EndApply(batch)
	if err != nil {
		m.hooks.Failed(err)
	}
	return entries, nil
}

// SaveSnapshot implements statemachine.IOnDiskStateMachine. dragonboat calls it only for snapshots that it sends.
func (m *stateMachine) SaveSnapshot(prepared any, w io.Writer, _ <-chan struct{}) error {
	return m.streams.register(m.Replica, prepared, w)
}

// RecoverFromSnapshot implements statemachine.IOnDiskStateMachine.
func (m *stateMachine) RecoverFromSnapshot(from io.Reader, stop <-chan struct{}) error {
	m.hooks.BeginRestore()
	defer m.hooks.EndRestore()
	err := m.Replica.RecoverFromSnapshot(from, stop)
	if err == nil {
		return nil
	}
	if !errors.Is(err, statemachine.ErrSnapshotStopped) {
		m.hooks.Failed(err)
	}
	return statemachine.ErrSnapshotStopped // the only error on which dragonboat does not panic
}
