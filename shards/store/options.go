package store

import (
	"runtime"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/sstable/block"
)

const (
	// formatPebble is the format of Pebble's own files in a new store. It has
	// columnar blocks, which make version lookups cheap, and excise.
	formatPebble = pebble.FormatTableFormatV6
	// formatBlobs is the format of a store after KeepValuesApart.
	formatBlobs = pebble.FormatValueSeparation
)

const (
	// memTablesMax bounds the memtables: writers wait when as many are full.
	// Two would make each flush stall the writers for its last part on a busy
	// machine; each one more costs memory and time to replay after a crash.
	memTablesMax = 3

	bloomBitsPerKey = 10 // 1 % false positives

	// blobFilesMax is how many files a table's values may lie in, about. The next compaction writes
	// them again, in order: hundreds of megabytes within seconds, for which the log's syncs wait. So it is rare.
	blobFilesMax = 1000
	// While all these files have less than fewBlobBytes, writing them again costs little, and fewBlobFilesMax holds instead. Else a
	// store that is written slowly would keep a small file, open, of each flush of its last days.
	fewBlobBytes, fewBlobFilesMax = 64 << 20, 8
	// blobGarbage is which part of those files may be values that were deleted; the second figure is for a disk
	// that is nearly full.
	blobGarbage       = 0.25
	blobGarbageUrgent = 0.05

	// tableBytes is how large a table grows on any level but L0.
	tableBytes = 16 << 20
	// indexBlockBytes is large enough that a table's index is one block: a
	// look-up then goes through one level of it, not two.
	indexBlockBytes = 256 << 10
)

// options returns Pebble's options, with all defaults filled in.
func (s *Store) options() *pebble.Options {
	compactions := newScheduler()
	o := &pebble.Options{
		FS:                 &pacedFiles{&blobFiles{&orderedFiles{FS: rewriteGuard{checkedFiles{s.cfg.FS}, s}, fail: s.fail}, s.fail}, s.pace},
		Comparer:           newComparer(),
		FormatMajorVersion: formatPebble,
		Logger:             &engineLogger{s},
		EventListener:      s.eventListener(compactions),

		// The Raft log is the write-ahead log; see DESIGN.md.
		DisableWAL: true,

		// Pebble takes the memtables off the cache. A cache that full ones leave
		// nothing of reads each filter from disk, just when it is busiest.
		CacheSize:                   s.cfg.CacheBytes - s.cfg.newestBytes() + memTablesMax*int64(s.cfg.MemTableBytes),
		MemTableSize:                s.cfg.MemTableBytes,
		MemTableStopWritesThreshold: memTablesMax,
		// Flushes write values to files of some megabytes.
		MaxOpenFiles: 4000,

		// One compaction at a time leaves the second of two cores to the
		// requests; another one helps out when L0 or the debt grows.
		CompactionConcurrencyRange: func() (int, int) { return 1, max(2, runtime.GOMAXPROCS(0)/2) },
		// Compactions of few bytes from L0 into a large level below are most of
		// what a put costs. Lookups skip L0's tables by their filters, so L0 may
		// be deep before it is compacted, deeper before writers of all shards
		// have to wait, and the level below it large.
		L0CompactionThreshold: 8,
		L0StopWritesThreshold: 2 * depthHurried,
		LBaseMaxBytes:         256 << 20,
		// Shards write side by side: small L0 tables overlap with few others.
		FlushSplitBytes: 2 << 20,
	}
	// New versions are read much and are compressed by the cheapest algorithm.
	// Old versions of keys sit in value blocks, are rarely read before
	// compaction drops them, and are worth zstd.
	o.ApplyCompressionSettings(func() pebble.DBCompressionSettings {
		return pebble.UniformDBCompressionSettings(block.FastCompression)
	})
	for i := range o.Levels {
		o.Levels[i].IndexBlockSize = indexBlockBytes
		o.Levels[i].FilterPolicy = bloom.FilterPolicy(bloomBitsPerKey)
	}
	// A table's writer holds its old versions in memory until the table is full,
	// so tables stay small on all levels; Pebble would double them with each.
	for i := 1; i < len(o.TargetFileSizes); i++ {
		o.TargetFileSizes[i] = tableBytes
	}
	o.Experimental.CompactionScheduler = compactions
	// A second compaction begins once the first one rests no more, and hardly ever for the debt: that counts values
	// which lie apart, and which compactions do not write.
	o.Experimental.L0CompactionConcurrency, o.Experimental.CompactionDebtConcurrency = depthHurried, 16<<30
	// An ingested file that waits in memory for its turn to be flushed is lost
	// in a crash when there is no write-ahead log; see Restore.
	o.Experimental.DisableIngestAsFlushable = func() bool { return true }
	// It has no effect before formatBlobs.
	o.Experimental.ValueSeparationPolicy = func() pebble.ValueSeparationPolicy {
		garbage := blobGarbage
		if s.urgent.Load() {
			garbage = blobGarbageUrgent
		}
		if s.Damage() != nil {
			garbage = 1 // no rewrites, because Pebble would repeat a failed one without a pause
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
