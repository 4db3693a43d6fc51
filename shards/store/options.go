package store

import (
	"runtime"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/sstable/block"
)

const (
	// formatPebble is the version of Pebble's file format that a new store uses. This version supports columnar blocks, which
	// make lookups of versions cheap. It also supports excising a key range, which Restore and Destroy need.
	formatPebble = pebble.FormatTableFormatV6
	// formatBlobs is the version of Pebble's file format that supports blob files. KeepValuesApart upgrades a store to it.
	formatBlobs = pebble.FormatValueSeparation
)

const (
	// memTablesMax is the number of full memtables at which writers block. With two, writers on a busy machine would stall near
	// the end of each flush. Each additional memtable costs memory, and replay time after a crash.
	memTablesMax = 3

	bloomBitsPerKey = 10 // this gives about 1% false positives

	// blobFilesMax is the approximate number of blob files that one table may refer to. If there are more, the next compaction
	// rewrites the values in key order. Such a rewrite produces hundreds of megabytes within seconds, and delays the syncs of the
	// Raft log. The limit is therefore high enough to make rewrites rare.
	blobFilesMax = 1000
	// While the blob files total less than fewBlobBytes, rewriting them is cheap, so fewBlobFilesMax replaces blobFilesMax.
	// Without this smaller limit, a store with few writes would keep a small file open for every flush of the last few days.
	fewBlobBytes, fewBlobFilesMax = 64 << 20, 8
	// blobGarbage is the fraction of deleted values that blob files may contain before they are rewritten. blobGarbageUrgent
	// applies when the disk is nearly full.
	blobGarbage       = 0.25
	blobGarbageUrgent = 0.05

	// tableBytes is the target size of a table on every level except L0.
	tableBytes = 16 << 20
	// indexBlockBytes is large enough for a table's index to fit in one block. Lookups then do not have to go through a two-level
	// index.
	indexBlockBytes = 256 << 10
)

// options returns Pebble's options, with all defaults filled in.
func (s *Store) options() *pebble.Options {
	compactions := newScheduler()
	files := &bufferedFiles{FS: &orderedFiles{FS: rewriteGuard{checkedFiles{s.cfg.FS}, s}, fail: s.fail}}
	o := &pebble.Options{
		FS:                 &pacedFiles{&blobFiles{files, s.fail}, s.pace},
		Comparer:           newComparer(),
		FormatMajorVersion: formatPebble,
		Logger:             &engineLogger{s},
		EventListener:      s.eventListener(compactions),

		// The Raft log is the write-ahead log; see DESIGN.md.
		DisableWAL: true,

		// Pebble counts the memtables toward CacheSize, so their maximum size is added here. Otherwise, full memtables could
		// leave no space for the block cache, and every Bloom filter would be read from disk just when the store is busiest.
		CacheSize:                   s.cfg.CacheBytes - s.cfg.newestBytes() + memTablesMax*int64(s.cfg.MemTableBytes),
		MemTableSize:                s.cfg.MemTableBytes,
		MemTableStopWritesThreshold: memTablesMax,
		// Flushes write blob files of only a few megabytes each, so there can be many of them.
		MaxOpenFiles: 4000,

		// Normally, run one compaction at a time, which leaves a CPU for requests even on a two-core machine. Pebble starts more
		// when L0 or the compaction debt grows.
		CompactionConcurrencyRange: func() (int, int) { return 1, max(2, runtime.GOMAXPROCS(0)/2) },
		// Most of a put's cost comes from compacting small amounts of L0 data into a large base level. Bloom filters let lookups
		// skip L0 tables cheaply, so L0 may grow deep before it is compacted, and the base level may be large. The stall
		// threshold is much higher still, because a stall blocks the writers of all shards.
		L0CompactionThreshold: 8,
		L0StopWritesThreshold: 2 * depthHurried,
		LBaseMaxBytes:         256 << 20,
		// Shards write to separate key ranges concurrently. Splitting flushes into small L0 tables keeps their overlap low.
		FlushSplitBytes: 2 << 20,
	}
	// The newest versions are read often, so they use the cheapest compression. Older versions are stored in value blocks and
	// are rarely read before compaction drops them, so zstd is worth its cost for them.
	o.ApplyCompressionSettings(func() pebble.DBCompressionSettings {
		return pebble.UniformDBCompressionSettings(block.FastCompression)
	})
	for i := range o.Levels {
		o.Levels[i].IndexBlockSize = indexBlockBytes
		o.Levels[i].FilterPolicy = bloom.FilterPolicy(bloomBitsPerKey)
	}
	// A table writer keeps the old versions in memory until the table is complete, so keep tables small on all levels. By
	// default, Pebble doubles the size with each level.
	for i := 1; i < len(o.TargetFileSizes); i++ {
		o.TargetFileSizes[i] = tableBytes
	}
	o.Experimental.CompactionScheduler = compactions
	// Start a second concurrent compaction only when L0 is so deep that the first compaction already runs without pauses (see
	// pace.go). Pebble's other trigger for concurrent compactions is the compaction debt. That trigger gets a very high
	// threshold, because Pebble overestimates the debt: it includes the values in blob files, which compactions do not rewrite.
	o.Experimental.L0CompactionConcurrency, o.Experimental.CompactionDebtConcurrency = depthHurried, 16<<30
	// Without a write-ahead log, a crash would lose an ingested table that is still queued behind the memtables. See
	// Shard.replace.
	o.Experimental.DisableIngestAsFlushable = func() bool { return true }
	o.Experimental.ShortAttributeExtractor = attributeOf
	// Value separation has no effect until the store's format is formatBlobs.
	o.Experimental.ValueSeparationPolicy = func() pebble.ValueSeparationPolicy {
		garbage := blobGarbage
		if s.urgent.Load() {
			garbage = blobGarbageUrgent
		}
		if s.Damage() != nil {
			// Disable blob rewrites in a damaged store, because Pebble would retry a failed rewrite in a tight loop.
			garbage = 1
		}
		files := blobFilesMax
		if s.fewBlobs.Load() {
			files = fewBlobFilesMax
		}
		return pebble.ValueSeparationPolicy{
			Enabled: true, MinimumSize: s.cfg.blobBytesMin, MaxBlobReferenceDepth: files,
			RewriteMinimumAge: s.cfg.blobAge, TargetGarbageRatio: garbage,
		}
	}
	o.EnsureDefaults()
	return o
}
