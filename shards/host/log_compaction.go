package host

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/internal/scheduling/waitlock"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host/internal/engine"
	"github.com/flotillakv/flotilla/shards/raft/raftlog"
)

const (
	// A compacted log keeps some applied entries, so that a slightly lagging replica needs no snapshot. It keeps keptLargeEntries
	// entries if the compaction was triggered by the log's size in bytes, and keptSmallEntries entries if it was triggered by the
	// number of entries.
	keptLargeEntries = 128
	keptSmallEntries = 1024
	// While the disk is nearly full, the limit on a log's size in bytes is divided by fullDiskLogDivisor.
	fullDiskLogDivisor = 16
	// All logs together may use 1/logSpaceDivisor of the space that is available to them above the disk reserve, but at least
	// logSpaceMin. Beyond that, the logs that exceed an equal share are compacted. A share is at least logShareMin, so that the
	// entries in flight are always kept.
	logSpaceDivisor = 8
	logSpaceMin     = 32 << 20
	logShareMin     = 8 << 20
	// unflushedAgeMax is how long an applied entry may be stored only in the log. Until the state is flushed, damage to the entry
	// cannot be repaired, and a restart has to apply it again.
	unflushedAgeMax = time.Minute
)

// logMaintenance keeps the Raft logs small and intact.
type logMaintenance struct {
	*environment
	serving *serving
	// repaired holds the damage that the last scrub repaired, which RepairedLog returns.
	repaired atomic.Pointer[raftlog.DamagedError]
}

// logBounds tracks the growth of one replica's log.
type logBounds struct {
	// compacting is held during a log compaction, because the engine allows only one per replica at a time.
	compacting waitlock.Mutex
	// compacted is set after the first compaction since the replica started.
	compacted atomic.Bool
	// appliedBytes and appliedIndex record how many bytes the replica had applied, and up to which index, when its log was
	// last compacted.
	appliedBytes atomic.Int64
	appliedIndex atomic.Uint64
	// unrepaired is set if the last attempt to repair the log has failed.
	unrepaired atomic.Bool
	// removals counts the members that this replica has removed as the leader.
	removals atomic.Uint64
}

// boundLogs compacts the logs that have reached their limits, and flushes old changes, until ctx is done.
func (lm *logMaintenance) boundLogs(ctx context.Context) {
	lm.forEachReplica(ctx, lm.cfg.MaintenanceInterval, func(s *shard) {
		_ = lm.Store().FlushOlderThan(unflushedAgeMax) // it fails only if the store is closed or has reported a fatal error
		lm.boundLog(ctx, s)
	})
}

// boundLog compacts a replica's log if it has grown too much, either in entries or in bytes. Both limits are needed, because a
// few thousand entries can take up gigabytes.
func (lm *logMaintenance) boundLog(ctx context.Context, s *shard) {
	if !s.state().MayApply() {
		return
	}
	bounds, index := &s.logBounds, s.replica.AppliedIndex()
	bounds.appliedIndex.CompareAndSwap(0, index)

	bytes, entries := s.replica.AppliedBytes()-bounds.appliedBytes.Load(), index-bounds.appliedIndex.Load()
	bytesMax, first := lm.cfg.LogBytesMax, !bounds.compacted.Load()
	if first {
		bytes += int64(s.headStart() * float64(bytesMax))
		entries += uint64(s.headStart() * float64(lm.cfg.SnapshotEntries))
	}

	// Lower the size limit while the disk is nearly full, to free space. A completely full disk is excluded, because a log
	// compaction needs some free space itself.
	if room := lm.Room(); room != shards.RoomForAll && room != shards.RoomForNothing {
		bytesMax /= fullDiskLogDivisor
		if first {
			// It is not known how large the log was when the replica started, so assume that it has reached the limit.
			bytes = bytesMax
		}
	}

	keep := uint64(keptLargeEntries)
	if space, over := lm.logSpace(); over && (first || bytes >= logShareMin/2) && lm.exceedsShare(s, space) {
		bytesMax = min(bytesMax, space/2)
	} else if bytes < bytesMax {
		if entries < lm.cfg.SnapshotEntries {
			return
		}
		keep = keptSmallEntries
	}
	if _, err := lm.compactLog(ctx, s, lm.planCompaction(s, keep, bytesMax)); err != nil && ctx.Err() == nil {
		lm.log.Warn("log compaction failed, will retry", "shard_id", uint64(s.id), "err", err)
	}
}

// logSpace returns the space for all logs, and whether they exceed it. The space is 0 if it does not restrict them. Without this
// limit, a tenant could fill a small disk by writing to every shard, even with requests that store nothing.
func (lm *logMaintenance) logSpace() (space int64, over bool) {
	used := lm.engine.LogBytes()
	if used < logShareMin || lm.cfg.FreeBytes == nil {
		return 0, false
	}
	free, err := lm.cfg.FreeBytes()
	if err != nil { // the disk monitor logs the failure
		return 0, false
	}
	space = max(int64((free-min(free, lm.cfg.ReserveBytes)+uint64(used))/logSpaceDivisor), logSpaceMin)
	return space, used > space
}

func (lm *logMaintenance) logShare(space int64) int64 {
	return max(space/int64(max(len(lm.running()), 1)), logShareMin)
}

func (lm *logMaintenance) exceedsShare(s *shard, space int64) bool {
	_, more := lm.engine.EntriesFitting(s.id, s.replicaID, lm.logShare(space))
	return more
}

// preventReplay makes a shard's new replicas start from a snapshot once members have been removed repeatedly. While the log is
// complete, a new replica replays it. If a bug made a replica diverge at some entry, each replacement could diverge there too.
func (lm *logMaintenance) preventReplay(ctx context.Context, id shards.ShardID) {
	s, err := lm.shard(id)
	if err != nil || s.logBounds.removals.Add(1) == 1 || s.firstLogIndex() != 1 {
		return
	}
	if _, err := lm.compactLog(ctx, s, engine.Compaction{Through: 1}); err != nil && ctx.Err() == nil {
		s.logger().Warn("log compaction failed, so a new replica will replay the log", "err", err)
	}
}

// headStart returns how much earlier than usual the replica compacts its log for the first time, as a fraction of the log's
// limits. The value differs between shards, and between the replicas of a shard. Otherwise, under an even load, all of them would
// flush at the same moment, including a whole quorum.
func (s *shard) headStart() float64 {
	// The first constant is derived from the golden ratio, whose multiples are spread evenly for any number of shards. The second
	// is a third of 2^32, so the results for consecutive replicas of one shard differ by a third.
	return float64(uint32(uint64(s.id)*0x61c88647+s.replicaID*0x55555555)) / (1 << 32)
}

// planCompaction decides which entries to delete. It normally keeps the given number of applied entries, up to half of the log's
// share of the disk. It keeps more if a replica that is receiving a snapshot will need them afterwards. Otherwise, if the log were
// compacted during every transfer, that replica would need one snapshot after another.
func (lm *logMaintenance) planCompaction(s *shard, keep uint64, bytesMax int64) engine.Compaction {
	if space, _ := lm.logSpace(); space > 0 {
		if fitting, more := lm.engine.EntriesFitting(s.id, s.replicaID, lm.logShare(space)/2); more {
			keep = min(keep, max(fitting, 1))
		}
	}
	needed := lm.engine.Streams.FirstNeeded(s.id, s.replica.AppliedBytes(), engine.CatchUpLogs*bytesMax)
	if needed > 0 && needed+keep < s.replica.AppliedIndex() {
		return engine.Compaction{Through: needed}
	}
	return engine.Compaction{Keep: keep}
}

// Shortened is the result of compacting a replica's log.
type Shortened struct {
	Replica uint64
	// Durable is the index of the last entry whose effects are flushed to the store.
	Durable uint64
	// Dropped is the number of deleted entries. The log keeps some entries for lagging replicas.
	Dropped uint64
}

// ShortenLog flushes the state of the local replica of a shard and compacts its log, without waiting for the log to reach its limits.
func (lm *logMaintenance) ShortenLog(ctx context.Context, id shards.ShardID) (Shortened, error) {
	s, err := lm.shard(id)
	if err != nil {
		return Shortened{}, err
	}
	return lm.compactLog(ctx, s, lm.planCompaction(s, keptLargeEntries, lm.cfg.LogBytesMax))
}

func (lm *logMaintenance) compactLog(ctx context.Context, s *shard, plan engine.Compaction) (Shortened, error) {
	if !s.state().MayApply() {
		return Shortened{}, shards.ErrHalted
	}
	bounds := &s.logBounds
	bounds.compacting.Lock()
	defer bounds.compacting.Unlock()

	// Read these values before the compaction, because the engine may delete entries before its call returns.
	bytes, index, first := s.replica.AppliedBytes(), s.replica.AppliedIndex(), s.firstLogIndex()
	result := Shortened{Replica: s.replicaID, Durable: index}
	if err := lm.flushAhead(ctx); err != nil {
		return result, fmt.Errorf("the state cannot be written: %w", err)
	}

	durable, err := lm.engine.CompactLog(ctx, s.id, plan, lm.cfg.ProposeTimeout)
	if errors.Is(err, engine.ErrAlreadyCompacted) {
		bounds.compacted.Store(true)
		return result, nil
	}
	if err != nil {
		return result, err
	}

	bounds.appliedBytes.Store(bytes)
	bounds.appliedIndex.Store(index)
	bounds.compacted.Store(true)
	s.metrics.snapshots.Inc()
	result.Durable, result.Dropped = durable, plan.Deletes(first, durable)
	return result, nil
}

// flushAhead flushes the state before a log compaction. The engine flushes too, but it has to exit the process if that fails, so a
// disk that is full or failing should be noticed here first. With a legacy log, the engine also applies no entries during its
// flush. A second flush then writes what arrived during the first, which leaves the engine little to write.
func (lm *logMaintenance) flushAhead(ctx context.Context) error {
	if err := lm.Store().Flush(ctx); err != nil || !lm.HasLegacyLog() {
		return err
	}
	return lm.Store().Flush(ctx)
}

// firstLogIndex returns the index of the oldest entry in the replica's log, or 0 while the replica starts.
func (s *shard) firstLogIndex() uint64 {
	log := s.log.Load()
	if log == nil {
		return 0
	}
	first, _ := log.Range()
	return first
}

// HasLegacyLog reports whether the Raft log has the format of versions before 0.2.0. Scrub does not verify such a log.
func (lm *logMaintenance) HasLegacyLog() bool { return lm.engine.HasLegacyLog() }

// LogDir returns the directory of a shard's Raft log, for error messages.
func (lm *logMaintenance) LogDir(id shards.ShardID) string { return lm.engine.LogDir(id) }

// RemoveQuarantined deletes the log stores that DamagedLog.Quarantine has moved aside. Call it once all their replicas
// have been dropped or recovered.
func (lm *logMaintenance) RemoveQuarantined() error { return raftlog.RemoveQuarantined(lm.cfg.Dir) }
