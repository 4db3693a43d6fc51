package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lni/dragonboat/v4"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/raftlog"
	"github.com/flotillakv/flotilla/shards/store"
)

// ScrubBytes returns about how many bytes Scrub would read.
func (h *Host) ScrubBytes() int64 { return h.Store().ScrubBytes() + raftlog.ScrubBytes(h.logs) }

// Scrub verifies the checksums of the store and the Raft logs. It calls pace with the size of each read, and stops if that fails.
// It repairs a log from the state where it can. For other damage it returns a *store.DamagedError, which the store also reports.
func (h *Host) Scrub(ctx context.Context, pace func(bytes int) error) error {
	stored := h.Store().Scrub(ctx, pace)
	if stored != nil && !errors.As(stored, new(*store.DamagedError)) { // the replicas of a damaged store still need their logs
		return stored
	}
	repaired, err := h.scrubLogs(ctx, pace)
	h.repairedLog.Store(repaired)
	return cmp.Or(stored, err)
}

// repairLogsEvery is the minimum time between two runs of repairLogs, each of which reads all logs.
const repairLogsEvery = 5 * time.Second

// repairLogs scrubs the Raft logs whenever the engine needs a damaged entry, until ctx ends.
func (h *Host) repairLogs(ctx context.Context) {
	for ; ; pause(ctx, repairLogsEvery) {
		select {
		case <-ctx.Done():
			return
		case <-h.engine.Log.Damaged():
		}
		if _, err := h.scrubLogs(ctx, func(int) error { return ctx.Err() }); err != nil && ctx.Err() == nil {
			h.log.Error("a replica needs a damaged entry of the Raft log: restart the node if this persists", "err", err)
		}
	}
}

// scrubLogs verifies and repairs the Raft logs. It returns the last damage that it has repaired, and the first error.
func (h *Host) scrubLogs(ctx context.Context, pace func(bytes int) error) (repaired *raftlog.DamagedError, failed error) {
	findings, failed := raftlog.Scrub(ctx, h.logs, pace)
	for _, found := range findings {
		if s, err := h.shard(shards.ShardID(found.Shard)); err == nil && s.replicaID == found.Replica {
			if err := h.dropDamaged(ctx, s, found); err != nil {
				failed = cmp.Or(failed, err)
				continue
			}
		} else if found.Index != 0 {
			continue // its replica is being replaced
		}
		repaired = found.Damage
		h.metrics.logRepairs.Inc()
		h.log.Warn("the Raft log was damaged and is repaired: check the disk", "file", found.Damage.File, "reason", found.Damage.Reason)
	}
	return repaired, failed
}

// HasLegacyLog reports whether the Raft log has the format of versions before 0.2.0, which Scrub skips.
func (h *Host) HasLegacyLog() bool { return h.logs == nil }

// RepairedLog returns damage to a Raft log that the last scrub has repaired, or nil.
func (h *Host) RepairedLog() *raftlog.DamagedError { return h.repairedLog.Load() }

// dropDamaged compacts a log past a damaged entry. If that fails in two scrubs in a row and the shard has other replicas, the node is rebuilt from them.
func (h *Host) dropDamaged(ctx context.Context, s *shard, found raftlog.Finding) error {
	err := h.compactPast(ctx, s, found.Index)
	switch again := s.logUnrepaired.Swap(err != nil); {
	case err == nil:
		return nil
	case ctx.Err() != nil || !again || s.checkHalted() != nil || !h.engine.Registry.HasOtherNodes(s.id, h.cfg.NodeID):
		return fmt.Errorf("repair the Raft log: %s: %s: %w", found.Damage.File, found.Damage.Reason, err)
	default:
		damage := &store.DamagedError{File: found.Damage.File, Reason: found.Damage.Reason}
		s.rows.NoteDamage(damage)
		return damage
	}
}

var errNoLaterEntry = errors.New("no later entry has been applied")

func (h *Host) compactPast(ctx context.Context, s *shard, index uint64) error {
	if s.leads() { // the engine compacts only after a new entry
		h.proposeMaintenance(ctx, s, &internalv1.Command{Operation: &internalv1.Command_ExpireLeases{ExpireLeases: &internalv1.ExpireLeases{}}})
	}
	if s.replica.AppliedIndex() < index {
		return errNoLaterEntry
	}
	done, err := h.shorten(ctx, s, dragonboat.SnapshotOption{OverrideCompactionOverhead: true})
	if err == nil && done.Dropped == 0 && s.firstLogIndex() <= index {
		return errNoLaterEntry
	}
	return err
}
