package host

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lni/dragonboat/v4"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host/internal/engine"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// maintain looks after the node's replicas at each interval. An idle shard costs it a few loads from memory:
// nothing is done per namespace, and nothing is proposed without need.
func (h *Host) maintain(ctx context.Context) {
	ticker := time.NewTicker(h.cfg.MaintenanceInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		case <-h.levelChanged:
		}
		if h.agreed.Load() >= machine.LevelValuesApart && h.Store().Damage() == nil {
			if err := h.Store().KeepValuesApart(); err != nil && ctx.Err() == nil {
				h.log.Warn("cannot enable value separation, will retry", "err", err)
			}
		}
		for _, s := range h.running() {
			if s.leads() && h.Room() != shards.RoomForNothing {
				h.raiseLevel(ctx, s)
				h.compactSoon(ctx, s)
			}
			h.boundLog(ctx, s)
			h.endBlindWatches(s)
		}
	}
}

const (
	// reclaimEvery is the interval between checks for reclaimable space.
	reclaimEvery = time.Second
	// reclaimBackoff is the pause after reclaiming, as a multiple of its duration, to leave the disk to
	// requests. A nearly full disk skips the pause.
	reclaimBackoff = 4
)

// reclaimSpace frees the space of deleted data, range by range.
func (h *Host) reclaimSpace(ctx context.Context) {
	for wait := reclaimEvery; ; {
		pause(ctx, wait)
		if ctx.Err() != nil {
			return
		}
		wait = reclaimEvery
		urgent, began := h.ReadOnly(), time.Now()
		worked, err := h.Store().Reclaim(ctx, urgent)
		if err != nil && ctx.Err() == nil {
			h.log.Warn("cannot reclaim disk space, will retry", "err", err)
		}
		if (worked || err != nil) && !urgent {
			wait = max(wait, reclaimBackoff*time.Since(began))
		}
	}
}

// logOverheadEntries is how many applied entries a bounded log keeps for
// replicas that lag.
const logOverheadEntries = 128

// logShareOnFullDisk is by how much less a log may grow while the disk is nearly full.
const logShareOnFullDisk = 16

// logOverheadEntriesMore is how many it keeps if it is their number that bounds it, and not
// what they take.
const logOverheadEntriesMore = 1024

// ahead is by which part of what it may a log counts as grown until it is shortened first. It differs
// between the shards of a node and between the replicas of a shard: else all that have the same to do would
// flush at one moment, again and again, also those that are a quorum together.
func (s *shard) ahead() float64 {
	// Multiples of the golden ratio lie apart, however many shards there are; replicas are thirds apart.
	return float64(uint32(uint64(s.id)*0x61c88647+s.replicaID*0x55555555)) / (1 << 32)
}

// boundLog has the state flushed and the log before it dropped once the log has
// grown by so many entries, or bytes: a few thousand entries can be gigabytes.
// On a disk that is nearly full it does so much earlier, and once in any case: what the log
// had when the replica started is not known.
func (h *Host) boundLog(ctx context.Context, s *shard) {
	if s.failedEntry() != nil {
		return
	}
	applied, index := s.replica.AppliedBytes(), s.replica.AppliedIndex()
	if s.boundedIndex.Load() == 0 {
		s.boundedIndex.Store(index)
	}
	grown, most := applied-s.boundedAt.Load(), h.cfg.LogBytesMax
	entries := index - s.boundedIndex.Load()
	if !s.bounded.Load() {
		grown += int64(s.ahead() * float64(most))
		entries += uint64(s.ahead() * float64(h.cfg.SnapshotEntries))
	}
	if room := h.Room(); room != shards.RoomForAll && room != shards.RoomForNothing { // it takes a little itself
		most /= logShareOnFullDisk
		if !s.bounded.Load() {
			grown = most
		}
	}
	option := dragonboat.SnapshotOption{OverrideCompactionOverhead: true, CompactionOverhead: logOverheadEntries}
	if grown < most {
		if entries < h.cfg.SnapshotEntries {
			return
		}
		option.CompactionOverhead = logOverheadEntriesMore
	}
	// Else a replica whose snapshot takes longer than the log lasts would need another one for ever.
	if first := h.engine.Streams.FirstNeeded(s.id, applied, engine.CatchUpLogs*most); first > 0 && first+option.CompactionOverhead < index {
		option.CompactionOverhead, option.CompactionIndex = 0, first
	}
	if _, err := h.shorten(ctx, s, option); err != nil && ctx.Err() == nil {
		h.log.Warn("log compaction failed, will retry", "shard_id", uint64(s.id), "err", err)
	}
}

// Shortened is what came of shortening a replica's log.
type Shortened struct {
	Replica uint64
	// Durable is the last entry whose effects are on disk, so that the log is not needed for them.
	Durable uint64
	// Dropped is how many entries the log has given up. It keeps some for replicas that lag.
	Dropped uint64
}

// ShortenLog has the state of this node's replica of a shard made durable, and its log shortened, now
// rather than when the log has grown.
func (h *Host) ShortenLog(ctx context.Context, id shards.ShardID) (Shortened, error) {
	s, err := h.shard(id)
	if err != nil {
		return Shortened{}, err
	}
	option := dragonboat.SnapshotOption{OverrideCompactionOverhead: true, CompactionOverhead: logOverheadEntries}
	first := h.engine.Streams.FirstNeeded(s.id, s.replica.AppliedBytes(), engine.CatchUpLogs*h.cfg.LogBytesMax)
	if first > 0 && first+option.CompactionOverhead < s.replica.AppliedIndex() {
		option.CompactionOverhead, option.CompactionIndex = 0, first
	}
	return h.shorten(ctx, s, option)
}

var errNotShortened = errors.New("the Raft engine postponed the request")

// shorten flushes the state and drops the log before it, but for what the option keeps.
func (h *Host) shorten(ctx context.Context, s *shard, option dragonboat.SnapshotOption) (Shortened, error) {
	if s.failedEntry() != nil {
		return Shortened{}, shards.ErrHalted
	}
	s.shortening.Lock() // the engine allows only one
	defer s.shortening.Unlock()
	applied, index := s.replica.AppliedBytes(), s.replica.AppliedIndex()
	done := Shortened{Replica: s.replicaID, Durable: index}
	first := s.firstLogIndex() // read first: the engine may drop entries until it responds
	if err := h.flushAhead(ctx); err != nil {
		return done, fmt.Errorf("the state cannot be written: %w", err)
	}
	request, err := h.node.RequestSnapshot(uint64(s.id), option, h.cfg.ProposeTimeout)
	if err != nil {
		return done, fmt.Errorf("compact the log of shard %d: %w", s.id, err)
	}
	defer request.Release()
	select {
	case result := <-request.ResultC():
		if result.Rejected() { // there is a snapshot of this very state, and so no log before it
			s.bounded.Store(true)
			return done, nil
		}
		if !result.Completed() {
			return done, errNotShortened
		}
		done.Durable = result.SnapshotIndex()
		done.Dropped = droppedBy(option, first, done.Durable)
		s.boundedAt.Store(applied)
		s.boundedIndex.Store(index)
		s.bounded.Store(true)
		s.metrics.snapshots.Inc()
		return done, nil
	case <-ctx.Done():
		return done, context.Cause(ctx)
	}
}

// firstLogIndex is the first entry that a replica's log still has, or 0 while the replica starts.
func (s *shard) firstLogIndex() uint64 {
	log := s.log.Load()
	if log == nil {
		return 0
	}
	first, _ := (*log).GetRange()
	return first
}

// droppedBy is how many entries a log gives up that began with first, when it is shortened.
func droppedBy(option dragonboat.SnapshotOption, first, durable uint64) uint64 {
	last := option.CompactionIndex
	if last == 0 && durable > option.CompactionOverhead {
		last = durable - option.CompactionOverhead
	}
	if first == 0 || last < first {
		return 0
	}
	return last - first + 1
}

// flushAhead flushes the state while the shards keep running. The engine stops applying during its own
// flush before log compaction, which can take most of a second, so little should be left for it. The first
// flush writes the bulk, and the second writes what arrived meanwhile.
func (h *Host) flushAhead(ctx context.Context) error {
	for range 2 {
		if err := h.Store().Flush(ctx); err != nil {
			return err
		}
	}
	return nil
}

// raiseLevel brings a shard to the level that all nodes know.
func (h *Host) raiseLevel(ctx context.Context, s *shard) {
	if agreed := h.agreed.Load(); agreed > max(s.replica.Level(), 1) {
		h.proposeMaintenance(ctx, s, &internalv1.Command{Operation: &internalv1.Command_RaiseLevel{RaiseLevel: &internalv1.RaiseLevel{Level: agreed}}})
	}
}

// proposeMaintenance returns a command's response, or nil if it must be retried later. Its timeout is
// short, so that a shard without a quorum does not delay the others.
func (h *Host) proposeMaintenance(ctx context.Context, s *shard, command *internalv1.Command) proto.Message {
	ctx, cancel := context.WithTimeout(ctx, max(h.cfg.MaintenanceInterval, 100*time.Millisecond))
	defer cancel()
	answer, err := h.Propose(ctx, s.id, tenancy.SystemTenant, command)
	if err != nil {
		if ctx.Err() == nil && !errors.Is(err, shards.ErrStopping) {
			h.log.Warn("shard maintenance postponed", "shard_id", uint64(s.id), "err", err)
		}
		return nil
	}
	return answer
}

// levelSoon has shards come to the agreed level now, and not with the next round of maintenance: a new shard
// would do what callers ask first as a former version does it. It must not block.
func (h *Host) levelSoon() {
	select {
	case h.levelChanged <- struct{}{}:
	default:
	}
}

func pause(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	}
}
