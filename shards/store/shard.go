package store

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/flotillakv/flotilla/shards/store/internal/rowcache"
)

// A Shard is one shard's part of the store. It is safe for concurrent use, except that only one batch may be open at a time
// (S4).
type Shard struct {
	store  *Store
	id     uint64
	number uint32
	spans  *shardSpans
	// committing is shared by all handles of the shard, like spans.
	committing *runningCommit

	// lower and upper bound the shard's keys.
	lower, upper []byte
}

// valid returns an *InvalidShardError if the shard's ID is out of range. Nothing can be written to such a shard.
func (sh *Shard) valid() error {
	if sh.number == invalidShard {
		return &InvalidShardError{Shard: sh.id}
	}
	return nil
}

func (sh *Shard) newest() *rowcache.Shard { return sh.store.newest.Shard(sh.number) }

func (sh *Shard) span() pebble.KeyRange {
	return pebble.KeyRange{Start: sh.lower, End: sh.upper}
}

// iterOptions limits an iterator to the shard. It enables Bloom filters on the lowest level too, because most lookups are for
// keys that do not exist yet, or for versions that are newer than those on that level.
func (sh *Shard) iterOptions() pebble.IterOptions {
	return pebble.IterOptions{LowerBound: sh.lower, UpperBound: sh.upper, UseL6Filters: true}
}

// DiskBytes estimates the shard's disk usage.
func (sh *Shard) DiskBytes() (uint64, error) {
	if err := sh.store.acquire(); err != nil {
		return 0, err
	}
	defer sh.store.release()
	size, err := sh.store.db.EstimateDiskUsage(sh.lower, sh.upper)
	if err != nil {
		return 0, fmt.Errorf("estimate the disk usage of shard %d: %w", sh.id, err)
	}
	return size, nil
}

// Destroy durably deletes all of the shard's data (S3). Its cost does not depend on the amount of data.
func (sh *Shard) Destroy() error {
	if err := sh.valid(); err != nil {
		return err
	}
	if err := sh.store.acquire(); err != nil {
		return err
	}
	defer sh.store.release()
	if err := sh.replace(nil); err != nil {
		return err
	}
	return sh.SetMismatch(nil)
}
