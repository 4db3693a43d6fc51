package store

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Config sets up a Store.
type Config struct {
	// Dir is the data directory; it is created when it is missing.
	Dir string

	// FS is the file system that holds the data directory. The default is the real file system.
	FS vfs.FS

	// CacheBytes is the memory for caching recently read or written data. Two thirds of it cache the newest versions of keys.
	// The rest is the minimum size of the block cache, which serves range reads. The block cache also uses any memory that the
	// memtables are not using, so caches and memtables together use CacheBytes plus memTablesMax times MemTableBytes. Default:
	// 160 MiB.
	CacheBytes int64

	// HeadBytes limits the head cache, which holds the metadata that a put needs about the version that it replaces. It uses 25
	// to 60 bytes per recently written key, and grows on demand. The limit is rounded down to a power of two. Default: 256 MiB,
	// which is enough for ten million keys.
	HeadBytes int64

	// MemTableBytes is the size of a memtable. A memtable is flushed when it is three quarters full. Writers block while
	// memTablesMax memtables are full. Default: 32 MiB.
	MemTableBytes uint64

	// blobBytesMin is the size from which values are stored in blob files, and blobAge is the minimum age at which a blob file
	// may be rewritten. Tests lower both.
	blobBytesMin int
	blobAge      time.Duration

	// SnapshotBytesPerSecond limits the combined rate of all outgoing snapshot streams, after compression. Default: 0, no limit.
	SnapshotBytesPerSecond int64

	// Logger receives the store's log messages. By default, they are discarded.
	Logger *slog.Logger

	// OnFatal is called once on a fatal database error, such as a failed manifest write. It must not call the store, and should
	// exit the process. Any data that was not flushed can be recovered from the Raft log. The Pebble goroutine that hit the error
	// never resumes, so later calls to the store may block forever. Default: panic.
	OnFatal func(error)
	// Exit, if set, is called instead of OnFatal when the disk fails a write or a sync. It is a failstop.ExitFunc.
	Exit func(error)

	// Verify, if set, is called by Open before any file of the store is changed or deleted. It is called even if there is no
	// database yet. If it returns an error, Open leaves the store unchanged, and returns that error wrapped.
	Verify func(Stored) error

	// fewRows is the maximum number of rows for which a dropped namespace is deleted row by row.
	fewRows int
}

const (
	cacheBytesDefault    = 160 << 20
	headBytesDefault     = 256 << 20
	memTableBytesDefault = 32 << 20
	// Values below this size are not worth storing in blob files. A reference to a blob takes about ten bytes, and following it
	// requires reading another block.
	blobBytesDefault = 128
	blobAgeDefault   = 30 * time.Second

	memTableBytesMin = 256 << 10
	memTableBytesMax = 1 << 30
)

// WithDefaults returns the configuration with its unset fields filled in.
func (c Config) WithDefaults() Config {
	c.CacheBytes = cmp.Or(c.CacheBytes, cacheBytesDefault)
	c.HeadBytes = cmp.Or(c.HeadBytes, headBytesDefault)
	c.MemTableBytes = cmp.Or(c.MemTableBytes, memTableBytesDefault)
	c.fewRows = cmp.Or(c.fewRows, fewRowsDefault)
	c.blobBytesMin = cmp.Or(c.blobBytesMin, blobBytesDefault)
	c.blobAge = cmp.Or(c.blobAge, blobAgeDefault)
	if c.FS == nil {
		c.FS = DefaultFS()
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.OnFatal == nil {
		c.OnFatal = func(err error) {
			panic(err) //nolint:forbidigo // the process must exit, and there is no other handler
		}
	}
	return c
}

// newestBytes returns the size of the cache of newest versions. If CacheBytes is small, the block cache gets all of it.
func (c Config) newestBytes() int64 {
	if c.CacheBytes < newestCacheMin {
		return 0
	}
	return c.CacheBytes / 3 * 2
}

const newestCacheMin = 16 << 20

// OffHeapBytes returns the maximum memory that the store uses outside the Go heap.
func (c Config) OffHeapBytes() int64 {
	if !OffHeap {
		return c.HeadBytes + c.newestBytes()
	}
	return c.CacheBytes + memTablesMax*int64(c.MemTableBytes) + c.HeadBytes
}

// Validate returns an error that lists every invalid setting.
func (c Config) Validate() error {
	var errs []error
	if c.Dir == "" {
		errs = append(errs, errors.New("the store's directory is not set"))
	}
	if c.CacheBytes < 0 {
		errs = append(errs, fmt.Errorf("the store's cache of %d bytes must not be negative", c.CacheBytes))
	}
	if c.HeadBytes < 0 {
		errs = append(errs, fmt.Errorf("the store's memory for heads of %d bytes must not be negative", c.HeadBytes))
	}
	if c.MemTableBytes < memTableBytesMin || c.MemTableBytes > memTableBytesMax {
		errs = append(errs, fmt.Errorf("the store's memtable of %d bytes is not between %d and %d",
			c.MemTableBytes, memTableBytesMin, memTableBytesMax))
	}
	if c.SnapshotBytesPerSecond < 0 {
		errs = append(errs, fmt.Errorf("the store's snapshot rate of %d bytes per second must not be negative",
			c.SnapshotBytesPerSecond))
	}
	return errors.Join(errs...)
}
