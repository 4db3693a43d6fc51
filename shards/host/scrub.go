package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host/internal/engine"
	"github.com/flotillakv/flotilla/shards/raft/raftlog"
	"github.com/flotillakv/flotilla/shards/store"
)

// ScrubBytes returns about how many bytes Scrub would read.
func (lm *logMaintenance) ScrubBytes() int64 { return lm.Store().ScrubBytes() + lm.engine.ScrubBytes() }

// Scrub verifies the checksums of the store and the Raft logs. It calls the pace function with the size of each read, so that the
// caller can throttle it, and stops if that function returns an error. It repairs a damaged log if the stored state already
// includes the damaged entries. For other damage it returns a *store.DamagedError, which the store also reports.
func (lm *logMaintenance) Scrub(ctx context.Context, pace func(bytes int) error) error {
	stored := lm.Store().Scrub(ctx, pace)
	// If the store is damaged, go on to scrub the logs, because its replicas still need them. Any other error ends the scrub.
	if stored != nil && !errors.As(stored, new(*store.DamagedError)) {
		return stored
	}
	repaired, err := lm.scrubLogs(ctx, pace)
	lm.repaired.Store(repaired)
	return cmp.Or(stored, err)
}

// repairLogsEvery is the minimum time between two runs of repairLogs, each of which reads all logs.
const repairLogsEvery = 5 * time.Second

// repairLogs scrubs the Raft logs whenever the engine needs a damaged entry, until ctx is done.
func (lm *logMaintenance) repairLogs(ctx context.Context) {
	for ; ; pacing.Sleep(ctx, repairLogsEvery) {
		select {
		case <-ctx.Done():
			return
		case <-lm.engine.NeedsLogRepair():
		}
		if _, err := lm.scrubLogs(ctx, func(int) error { return ctx.Err() }); err != nil && ctx.Err() == nil {
			lm.log.Error("a replica needs a damaged entry of the Raft log: restart the node if this persists", "err", err)
		}
	}
}

// scrubLogs verifies and repairs the Raft logs. It returns the last damage that it has repaired, and the first error.
func (lm *logMaintenance) scrubLogs(ctx context.Context, pace func(bytes int) error) (repaired *raftlog.DamagedError, failed error) {
	findings, failed := lm.engine.ScrubLogs(ctx, pace)
	for _, found := range findings {
		if s := lm.replica(shards.ShardID(found.Shard), found.Replica); s != nil {
			if err := lm.dropDamaged(ctx, s, found); err != nil {
				failed = cmp.Or(failed, err)
				continue
			}
		} else if found.Index != 0 {
			continue // the damaged entry belongs to a replica that is being replaced, so it needs no repair
		}
		repaired = found.Damage
		lm.metrics.logRepairs.Inc()
		lm.log.Warn("the Raft log was damaged and is repaired: check the disk", "file", found.Damage.File, "reason", found.Damage.Reason)
	}
	return repaired, failed
}

// RepairedLog returns damage to a Raft log that the last scrub has repaired, or nil.
func (lm *logMaintenance) RepairedLog() *raftlog.DamagedError { return lm.repaired.Load() }

// dropDamaged removes a damaged entry by compacting the log past it. If that fails in two scrubs in a row, and the shard has
// replicas on other nodes, the store is marked as damaged so that this node is rebuilt from them.
func (lm *logMaintenance) dropDamaged(ctx context.Context, s *shard, found raftlog.Finding) error {
	err := lm.compactPast(ctx, s, found.Index)
	switch again := s.logBounds.unrepaired.Swap(err != nil); {
	case err == nil:
		return nil
	case ctx.Err() != nil || !again || s.checkHalted() != nil || !lm.engine.Registry.HasOtherNodes(s.id, lm.cfg.NodeID):
		return fmt.Errorf("repair the Raft log: %s: %s: %w", found.Damage.File, found.Damage.Reason, err)
	default:
		damage := &store.DamagedError{File: found.Damage.File, Reason: found.Damage.Reason}
		s.rows.NoteDamage(damage)
		return damage
	}
}

var errNoLaterEntry = errors.New("no later entry has been applied")

func (lm *logMaintenance) compactPast(ctx context.Context, s *shard, index uint64) error {
	if s.leads() {
		// Propose a command that has no effect, because the engine compacts a log only if an entry was applied since the last
		// compaction.
		lm.serving.proposeMaintenance(ctx, s, &internalv1.Command{Operation: &internalv1.Command_ExpireLeases{ExpireLeases: &internalv1.ExpireLeases{}}})
	}
	if s.replica.AppliedIndex() < index {
		return errNoLaterEntry
	}
	done, err := lm.compactLog(ctx, s, engine.Compaction{})
	if err == nil && done.Dropped == 0 && s.firstLogIndex() <= index {
		return errNoLaterEntry
	}
	return err
}
