package store

import (
	"runtime"
	_ "unsafe" // for go:linkname

	"github.com/cockroachdb/pebble/v2"
)

// cacheShardBytes is how large a shard of Pebble's cache is at most. It leaves room for the largest blocks.
const cacheShardBytes = 8 << 20

// newCache makes Pebble's cache. Once nearly all of its blocks are hot, a miss walks through all blocks of a shard to find one to evict
// (runHandCold). That is so after reading many keys at random, as a backup of many tenants does. Pebble would make four shards for each
// processor, however large the cache is, and with 1 GB the walk then takes several times as long as the read.
func newCache(bytes int64) *pebble.Cache {
	shards := int(bytes / cacheShardBytes)
	if shards <= 4*runtime.GOMAXPROCS(0) {
		return pebble.NewCache(bytes)
	}
	return newCacheWithShards(bytes, shards)
}

// Pebble does not export this. A version without it fails to link.
//
//go:linkname newCacheWithShards github.com/cockroachdb/pebble/v2/internal/cache.NewWithShards
func newCacheWithShards(bytes int64, shards int) *pebble.Cache
