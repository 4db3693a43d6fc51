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

// Deleted data uses space until Pebble compacts its tables, which depends on write volume. Purging a
// gigabyte writes a few tombstones, which may sit in memory or the top level for days. The store therefore
// tracks deleted bytes, and Reclaim compacts ranges with a large share of them.

const (
	// Less than this is not worth a compaction; the second figure is for a disk that is
	// nearly full.
	reclaimBytesMin       = 4 << 20
	reclaimBytesMinUrgent = 256 << 10
	// A range is compacted when so much of it, one in so many bytes, is hidden: the rest is
	// written again.
	reclaimShare       = 4
	reclaimShareUrgent = 16
	// reclaimQuiet is how long a range is left alone after a deletion, as more may follow,
	// and reclaimLate for how long at most.
	reclaimQuiet = 2 * time.Second
	reclaimLate  = time.Minute
	// reclaimPinned is after how long a range is tried again that a snapshot may have pinned.
	reclaimPinned = time.Minute
	// reclaimStepBytes is about how much is compacted at a time.
	reclaimStepBytes = 128 << 20
	// garbageRangesMax bounds the namespaces that are noted one by one, and measuredMax the
	// ranges that one look measures.
	garbageRangesMax = 4096
	measuredMax      = 64
	// sweepEvery is how often insignificant entries are evicted.
	sweepEvery = 10 * time.Second
)

// garbageNote is what a batch hides in a namespace.
type garbageNote struct {
	ns    tenancy.NamespaceID
	bytes int64
	// dropped means that the whole range was deleted.
	dropped bool
}

// noteGarbage notes that a row is removed.
func (b *Batch) noteGarbage(ns tenancy.NamespaceID, bytes int) {
	if n := len(b.garbage); n == 0 || b.garbage[n-1].ns != ns || b.garbage[n-1].dropped {
		b.garbage = append(b.garbage, garbageNote{ns: ns})
	}
	b.garbage[len(b.garbage)-1].bytes += int64(bytes)
}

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

// hidden is what is known of a range.
type hidden struct {
	bytes int64
	// dropped means that the range must be measured first.
	dropped     bool
	first, last time.Time // when something was noted
	// due is from how many bytes on it is worth another look, notBefore from when on.
	due       int64
	notBefore time.Time
	// least is how many bytes it takes after a compaction that gave back little: Pebble had
	// removed what was noted here by itself, as it does where much is written.
	least int64
}

// garbage is what deletions hide, by range. A shard's own entry has that of all its
// namespaces: many that are small are compacted together. Safe for concurrent use.
type garbage struct {
	mu     sync.Mutex
	ranges map[garbageRange]*hidden
	// looked is whether it was looked for what was hidden before the store was opened.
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

// at returns a range's entry, or nil if no more namespaces fit. It needs mu.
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

// sweep evicts small namespace entries. They still count toward their shard.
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

// forget takes a range's bytes off, and off its shard's.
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

// candidate is a range with what was known of it.
type candidate struct {
	garbageRange
	hidden
	usage int64 // bytes on disk
}

// candidates are the ranges that may be worth it, those with the most first.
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
		if a.dropped != b.dropped { // its bytes are not known yet
			return map[bool]int{true: -1, false: 1}[a.dropped]
		}
		return cmp.Compare(b.bytes, a.bytes)
	})
	return list[:min(len(list), measuredMax)]
}

// measured notes how much a candidate takes on disk.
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
	if usage < reclaimBytesMinUrgent { // what is hidden is not on the disk
		g.less(c.garbageRange, c.bytes)
		if !c.whole {
			g.less(garbageRange{shard: c.shard, whole: true}, c.bytes)
		}
	}
}

// worth reports whether a measured range is to be compacted.
func (c *candidate) worth(urgent bool) bool {
	gain := min(c.bytes, c.usage)
	if urgent {
		return gain >= reclaimBytesMinUrgent && gain >= c.usage/reclaimShareUrgent
	}
	return gain >= reclaimBytesMin && gain >= c.usage/reclaimShare
}

// remainder is the live data that compacting a measured range rewrites. That much space must be free
// beforehand.
func (c *candidate) remainder() int64 { return max(0, c.usage-c.bytes) }

// freeBytes returns the free space that the file system reports.
func (s *Store) freeBytes() int64 {
	disk, err := s.cfg.FS.GetDiskUsage(s.cfg.Dir)
	if err != nil {
		return math.MaxInt64
	}
	return int64(min(disk.AvailBytes, math.MaxInt64))
}

// Reclaim frees deleted space in at most one range, and reports whether it did. If urgent, as on a nearly
// full disk, it uses a lower threshold and starts with the range that needs the least temporary space.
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
	defer context.AfterFunc(s.intact, cancel)() //nolint:contextcheck // its compaction could wait for ever behind one that fails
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
	if len(list) > 0 { // it needs space itself
		room := s.freeBytes()/2 - int64(s.db.Metrics().MemTable.Size)
		list = slices.DeleteFunc(list, func(c candidate) bool { return c.remainder() > room })
	}
	if len(list) == 0 {
		return false, nil
	}
	// A namespace before its shard: less is written again.
	slices.SortStableFunc(list, func(a, b candidate) int {
		less := cmp.Compare(a.usage, b.usage)
		if urgent {
			less = cmp.Compare(a.remainder(), b.remainder())
		}
		if less == 0 && a.whole != b.whole { // the shard has nothing else
			return map[bool]int{false: -1, true: 1}[a.whole]
		}
		return less
	})
	return true, s.reclaim(ctx, &list[0])
}

// wakeRewrites has Pebble look whether files of values have much garbage: it looks only when something else was written,
// and some may be too young then.
func (s *Store) wakeRewrites(urgent bool, now time.Time) {
	becameUrgent := !s.urgent.Swap(urgent) && urgent
	if !becameUrgent && now.Sub(s.woken) < s.cfg.blobAge {
		return
	}
	s.woken = now
	_ = s.db.NewSnapshot().Close() // has compactions picked; it never fails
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

// learn takes from what a compaction gave back how soon the next one is worth it, there and
// in the shard as a whole.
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

// steps splits a range into parts that are compacted in sequence, to limit temporary space and the delay of
// Close.
func (s *Store) steps(start, end []byte) ([]pebble.KeyRange, error) {
	levels, err := s.db.SSTables(pebble.WithKeyRangeFilter(start, end))
	if err != nil {
		return nil, fmt.Errorf("list tables: %w", err)
	}
	var steps []pebble.KeyRange
	var bytes uint64
	for _, table := range levels[len(levels)-1] { // most of it is on the lowest level
		last := table.Largest.UserKey
		// Its values may lie apart, and count when tables are cut.
		if bytes += max(table.Size, tableBytes); bytes < reclaimStepBytes || s.opts.Comparer.Compare(last, start) <= 0 || s.opts.Comparer.Compare(last, end) >= 0 {
			continue
		}
		steps = append(steps, pebble.KeyRange{Start: start, End: last})
		start, bytes = last, 0
	}
	return append(steps, pebble.KeyRange{Start: start, End: end}), nil
}

// lookForGarbage notes, once, the shards of a store in which much was hidden when it was
// opened: which ranges these are was forgotten with the process before.
func (s *Store) lookForGarbage(now time.Time) error {
	s.garbage.mu.Lock()
	looked := s.garbage.looked
	s.garbage.mu.Unlock()
	if looked {
		return nil
	}
	m := s.db.Metrics()
	if !m.Table.InitialStatsCollectionComplete {
		return nil // it is not known yet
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

// storedShards are the shards that have rows.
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
