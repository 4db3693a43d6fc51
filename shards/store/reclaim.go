package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/flotillakv/flotilla/tenancy"
)

// Deleted data keeps using disk space until Pebble compacts the tables that contain it, and Pebble compacts only when enough new
// data is written. Purging a gigabyte writes only a few tombstones, which may stay in a memtable or in the top LSM level for
// days. The store therefore tracks how many bytes were deleted in each key range, and Reclaim compacts the ranges that consist
// largely of deleted data.

const (
	// reclaimBytesMin is the minimum amount of deleted data that is worth a compaction. The constants whose names end in Urgent
	// apply instead when the disk is nearly full.
	reclaimBytesMin       = 4 << 20
	reclaimBytesMinUrgent = 256 << 10
	// A range is compacted when at least 1/reclaimShare of it is deleted data, because the compaction must rewrite all the rest.
	reclaimShare       = 4
	reclaimShareUrgent = 16
	// After a deletion, Reclaim waits for reclaimQuiet in case more deletions follow. If they keep coming, it waits at most
	// reclaimLate.
	reclaimQuiet = 2 * time.Second
	reclaimLate  = time.Minute
	// reclaimPinned is how long Reclaim waits before it compacts a range again if an open snapshot may have prevented the last
	// compaction from freeing the range's deleted data.
	reclaimPinned = time.Minute
	// reclaimStepBytes is the approximate amount of data that is compacted in one step.
	reclaimStepBytes = 128 << 20
	// garbageRangesMax limits the namespaces that are tracked individually. measuredMax limits the ranges whose disk usage one
	// call to Reclaim measures.
	garbageRangesMax = 4096
	measuredMax      = 64
	// sweepEvery is the minimum interval between two calls of garbage.sweep that evict namespaces with little deleted data.
	sweepEvery = 10 * time.Second
)

// A garbageNote records how many bytes a batch has deleted in a namespace.
type garbageNote struct {
	ns    tenancy.NamespaceID
	bytes int64
	// dropped means that the whole range was deleted.
	dropped bool
}

// noteGarbage records the size of a deleted row.
func (b *Batch) noteGarbage(ns tenancy.NamespaceID, bytes int) {
	if n := len(b.garbage); n == 0 || b.garbage[n-1].ns != ns || b.garbage[n-1].dropped {
		b.garbage = append(b.garbage, garbageNote{ns: ns})
	}
	b.garbage[len(b.garbage)-1].bytes += int64(bytes)
}

// NoteGarbage records the size of deleted plain rows, which DeleteRow does not know.
func (n *namespaceBatch) NoteGarbage(bytes int) { n.b.noteGarbage(n.ns, bytes) }

// garbageRange is a namespace on a shard, or the whole shard.
type garbageRange struct {
	shard uint32
	whole bool
	ns    tenancy.NamespaceID
}

func (r garbageRange) bounds() (start, end []byte) {
	if r.whole {
		return shardBound(r.shard), shardBound(r.shard + 1)
	}
	return namespaceBounds(r.shard, r.ns)
}

// hidden tracks the data in a range that has been deleted but may still use disk space.
type hidden struct {
	bytes int64
	// dropped means that the amount of deleted data is unknown, so the range's disk usage must be measured first.
	dropped     bool
	first, last time.Time // times of the first and the latest deletion
	// due and notBefore postpone the next check of the range. Reclaim skips the range until the number of deleted bytes has
	// reached due, and the time in notBefore has passed.
	due       int64
	notBefore time.Time
	// least is the minimum number of deleted bytes before the range is compacted again. It is raised after a compaction has freed
	// less space than expected. That happens in ranges with many writes, where Pebble removes deleted data by itself.
	least int64
}

// garbage tracks deleted data by range. Each shard also has an entry with the total for all of its namespaces, so that many
// small namespaces can be compacted together. It is safe for concurrent use.
type garbage struct {
	mu     sync.Mutex
	ranges map[garbageRange]*hidden
	// looked is set once lookForGarbage has checked for data that was deleted before the store was opened.
	looked bool
	swept  time.Time
}

func (g *garbage) note(shard uint32, notes []garbageNote, now time.Time) {
	if len(notes) == 0 {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, n := range notes {
		if h := g.at(garbageRange{shard: shard, ns: n.ns}, now); h != nil {
			h.bytes += n.bytes
			h.dropped = h.dropped || n.dropped
		}
		g.at(garbageRange{shard: shard, whole: true}, now).bytes += n.bytes
	}
}

// at returns the entry for a range, and creates it if necessary. It returns nil for a new namespace if the maximum number of
// ranges is already being tracked. The caller must hold mu.
func (g *garbage) at(r garbageRange, now time.Time) *hidden {
	h := g.ranges[r]
	if h == nil {
		if !r.whole && len(g.ranges) >= garbageRangesMax && !g.sweep(now) {
			return nil
		}
		if g.ranges == nil {
			g.ranges = make(map[garbageRange]*hidden)
		}
		h = &hidden{first: now}
		g.ranges[r] = h
	}
	h.last = now
	return h
}

// sweep stops tracking the namespaces that have only a little deleted data, and reports whether there is now space for another
// range. The bytes of those namespaces remain in the total for their shard.
func (g *garbage) sweep(now time.Time) (swept bool) {
	if now.Sub(g.swept) < sweepEvery {
		return false
	}
	g.swept = now
	maps.DeleteFunc(g.ranges, func(r garbageRange, h *hidden) bool {
		return !r.whole && !h.dropped && h.bytes < reclaimBytesMinUrgent
	})
	return len(g.ranges) < garbageRangesMax
}

// forget subtracts the given number of bytes from the deleted data that is tracked for a range. If the range is a namespace, it
// also subtracts them from the total for its shard. If the range is a whole shard, it also resets the entries of the shard's
// namespaces.
func (g *garbage) forget(r garbageRange, bytes int64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.less(r, bytes)
	if !r.whole {
		g.less(garbageRange{shard: r.shard, whole: true}, bytes)
		return
	}
	for other, h := range g.ranges {
		if other.shard == r.shard && !other.whole {
			g.less(other, h.bytes)
		}
	}
}

func (g *garbage) less(r garbageRange, bytes int64) {
	if h := g.ranges[r]; h != nil {
		h.first = h.last
		if h.bytes = max(0, h.bytes-bytes); h.bytes == 0 && h.least == 0 {
			delete(g.ranges, r)
		}
	}
}

// A candidate is a range that may be compacted, with a copy of its statistics.
type candidate struct {
	garbageRange
	hidden
	usage int64 // bytes on disk
}

// candidates returns the ranges that may be worth compacting, starting with those that have the most deleted data.
func (g *garbage) candidates(urgent bool, now time.Time) (list []candidate) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for r, h := range g.ranges {
		quiet := now.Sub(h.last) >= reclaimQuiet || now.Sub(h.first) >= reclaimLate
		switch {
		case h.notBefore.After(now):
		case urgent && (h.dropped || h.bytes >= reclaimBytesMinUrgent),
			quiet && (h.dropped || h.bytes >= max(h.due, h.least, reclaimBytesMin)):
			list = append(list, candidate{garbageRange: r, hidden: *h})
		}
	}
	slices.SortFunc(list, func(a, b candidate) int {
		if a.dropped != b.dropped { // dropped ranges go first, because their size is not known yet
			return map[bool]int{true: -1, false: 1}[a.dropped]
		}
		return cmp.Compare(b.bytes, a.bytes)
	})
	return list[:min(len(list), measuredMax)]
}

// measured updates a candidate and its range's entry with the measured disk usage.
func (g *garbage) measured(c *candidate, usage int64, now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	c.usage = usage
	h := g.ranges[c.garbageRange]
	if h == nil {
		return
	}

	if h.dropped {
		h.dropped = false
		if more := usage - h.bytes; more > 0 {
			h.bytes = usage
			if !c.whole {
				g.at(garbageRange{shard: c.shard, whole: true}, now).bytes += more
			}
		}
	}

	c.bytes = h.bytes
	h.due = max(c.bytes+reclaimBytesMin, usage/reclaimShare)
	if usage < reclaimBytesMinUrgent { // the range uses almost no disk space, so stop tracking its deleted data
		g.less(c.garbageRange, c.bytes)
		if !c.whole {
			g.less(garbageRange{shard: c.shard, whole: true}, c.bytes)
		}
	}
}

// worth reports whether a measured range is worth compacting.
func (c *candidate) worth(urgent bool) bool {
	gain := min(c.bytes, c.usage)
	if urgent {
		return gain >= reclaimBytesMinUrgent && gain >= c.usage/reclaimShareUrgent
	}
	return gain >= reclaimBytesMin && gain >= c.usage/reclaimShare
}

// remainder returns the size of the live data in a range whose disk usage has been measured. A compaction rewrites that data, so
// it needs that much free disk space.
func (c *candidate) remainder() int64 { return max(0, c.usage-c.bytes) }

// freeBytes returns the free space that the file system reports.
func (s *Store) freeBytes() int64 {
	disk, err := s.cfg.FS.GetDiskUsage(s.cfg.Dir)
	if err != nil {
		return math.MaxInt64
	}
	return int64(min(disk.AvailBytes, math.MaxInt64))
}

// Reclaim compacts at most one key range to free the space of deleted data, and reports whether it did so. Set urgent if the disk
// is nearly full. Reclaim then accepts ranges with less deleted data, and starts with the range that needs the least temporary
// space.
func (s *Store) Reclaim(ctx context.Context, urgent bool) (worked bool, err error) {
	if s.Damage() != nil {
		return false, nil
	}
	if err := s.acquire(); err != nil {
		return false, err
	}
	defer s.release()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.intact, cancel)() //nolint:contextcheck // after damage, the compaction could wait forever
	return s.reclaimOne(ctx, urgent)
}

func (s *Store) reclaimOne(ctx context.Context, urgent bool) (worked bool, err error) {
	now := time.Now()
	s.fewBlobs.Store(s.db.Metrics().BlobFiles.LiveSize < fewBlobBytes)
	s.wakeRewrites(urgent, now)
	if err := s.lookForGarbage(now); err != nil {
		return false, err
	}

	list := s.garbage.candidates(urgent, now)
	for i := range list {
		usage, err := s.db.EstimateDiskUsage(list[i].bounds())
		if err != nil {
			return false, fmt.Errorf("measure disk usage: %w", err)
		}
		s.garbage.measured(&list[i], int64(usage), now)
	}
	list = slices.DeleteFunc(list, func(c candidate) bool { return !c.worth(urgent) })
	// Skip the ranges whose compaction would need more temporary space than the disk can spare.
	if len(list) > 0 {
		room := s.freeBytes()/2 - int64(s.db.Metrics().MemTable.Size)
		list = slices.DeleteFunc(list, func(c candidate) bool { return c.remainder() > room })
	}
	if len(list) == 0 {
		return false, nil
	}

	// Prefer the smallest range, so that a namespace comes before its shard and less data is rewritten.
	slices.SortStableFunc(list, func(a, b candidate) int {
		less := cmp.Compare(a.usage, b.usage)
		if urgent {
			less = cmp.Compare(a.remainder(), b.remainder())
		}
		// If a namespace and a whole shard have the same size, prefer the namespace, because the shard then holds nothing else.
		if less == 0 && a.whole != b.whole {
			return map[bool]int{false: -1, true: 1}[a.whole]
		}
		return less
	})
	return true, s.reclaim(ctx, &list[0])
}

// wakeRewrites prompts Pebble to check for blob files with a lot of garbage. On its own, Pebble only checks after a write, when
// some files may still be too young to rewrite.
func (s *Store) wakeRewrites(urgent bool, now time.Time) {
	becameUrgent := !s.urgent.Swap(urgent) && urgent
	if !becameUrgent && now.Sub(s.woken) < s.cfg.blobAge {
		return
	}
	s.woken = now
	_ = s.db.NewSnapshot().Close() // closing a snapshot makes Pebble schedule compactions; it never fails
}

func (s *Store) reclaim(ctx context.Context, c *candidate) error {
	began := time.Now()
	start, end := c.bounds()
	if err := s.flusher.flush(ctx.Done(), func() error { return context.Cause(ctx) }); err != nil {
		return err
	}

	steps, err := s.steps(start, end)
	if err != nil {
		return err
	}
	for _, step := range steps {
		if err := s.db.Compact(ctx, step.Start, step.End, false); err != nil {
			return fmt.Errorf("reclaim disk space: %w", err)
		}
	}

	usage, err := s.db.EstimateDiskUsage(start, end)
	if err != nil {
		return fmt.Errorf("measure disk usage: %w", err)
	}
	given := max(0, c.usage-int64(usage))
	s.reclaimed.Add(uint64(given))
	s.log.Info("reclaimed the disk space of deleted data", slog.Uint64("shard_id", uint64(c.shard)),
		slog.Int64("bytes", given), slog.Int64("left_bytes", int64(usage)), slog.Duration("took", time.Since(began)))

	if given < min(c.bytes, c.usage)/2 && len(s.openSnapshots()) > 0 {
		s.garbage.putOff(c.garbageRange, time.Now().Add(reclaimPinned))
		return nil
	}
	s.garbage.learn(c, given)
	s.garbage.forget(c.garbageRange, c.bytes)
	return nil
}

// learn adjusts the threshold for the next compaction of a range and of its shard. It doubles the threshold if this compaction
// freed less than half of the expected space, and resets it otherwise.
func (g *garbage) learn(c *candidate, given int64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, r := range []garbageRange{c.garbageRange, {shard: c.shard, whole: true}} {
		h := g.ranges[r]
		switch {
		case h == nil:
		case given < min(c.bytes, c.usage)/2:
			h.least = 2 * max(c.bytes, h.least)
		default:
			h.least = 0
		}
	}
}

func (g *garbage) putOff(r garbageRange, until time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if h := g.ranges[r]; h != nil {
		h.notBefore = until
	}
}

// steps splits a key range into parts that are compacted one after another. Smaller compactions need less temporary disk space,
// and Close does not have to wait as long for the current one to finish.
func (s *Store) steps(start, end []byte) ([]pebble.KeyRange, error) {
	levels, err := s.db.SSTables(pebble.WithKeyRangeFilter(start, end))
	if err != nil {
		return nil, fmt.Errorf("list tables: %w", err)
	}
	var steps []pebble.KeyRange
	var bytes uint64
	for _, table := range levels[len(levels)-1] { // most of the data is on the lowest level
		last := table.Largest.UserKey
		// Count each table as at least tableBytes, the target size of a table. table.Size can be much smaller, because it
		// excludes the values in blob files, although Pebble counts them toward the target size.
		if bytes += max(table.Size, tableBytes); bytes < reclaimStepBytes || s.opts.Comparer.Compare(last, start) <= 0 || s.opts.Comparer.Compare(last, end) >= 0 {
			continue
		}
		steps = append(steps, pebble.KeyRange{Start: start, End: last})
		start, bytes = last, 0
	}
	return append(steps, pebble.KeyRange{Start: start, End: end}), nil
}

// lookForGarbage runs once after the store is opened. If Pebble estimates that there is a lot of deleted data, it marks every
// shard as a candidate, because the per-range statistics do not survive a restart.
func (s *Store) lookForGarbage(now time.Time) error {
	s.garbage.mu.Lock()
	looked := s.garbage.looked
	s.garbage.mu.Unlock()
	if looked {
		return nil
	}

	m := s.db.Metrics()
	if !m.Table.InitialStatsCollectionComplete {
		return nil // Pebble's estimate is not available yet
	}
	hidden := m.Table.Garbage.PointDeletionsBytesEstimate + m.Table.Garbage.RangeDeletionsBytesEstimate
	var found []uint32
	if hidden >= reclaimBytesMin && hidden >= m.DiskSpaceUsage()/reclaimShare {
		var err error
		if found, err = s.storedShards(); err != nil {
			return err
		}
	}

	s.garbage.mu.Lock()
	defer s.garbage.mu.Unlock()
	s.garbage.looked = true
	for _, shard := range found {
		s.garbage.at(garbageRange{shard: shard, whole: true}, now).dropped = true
	}
	return nil
}

// storedShards returns the numbers of the shards that have rows.
func (s *Store) storedShards() (list []uint32, err error) {
	it, err := s.db.NewIter(nil)
	if err != nil {
		return nil, fmt.Errorf("list shards: %w", err)
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.SeekGE(shardBound(storeShard + 1)); ok; {
		shard := shardOf(it.Key())
		list = append(list, shard)
		ok = it.SeekGE(shardBound(shard + 1))
	}
	return list, it.Error()
}
