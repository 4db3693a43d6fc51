// Package store keeps the data of all shards on a node in one Pebble database. It provides the key layout,
// batches, views, snapshots and flushing. shards/mvcc and shards/machine define what the rows mean, and
// internal/rowcache caches them.
//
// DESIGN.md explains what survives a crash. The invariants are:
//
//	S1: after a crash, a shard has the state after one of its committed batches. Batches are never
//	    applied partially or out of order.
//	S2: data committed before a Flush starts is durable when it returns.
//	S3: Restore and Destroy replace a shard's data atomically and durably, without affecting other shards.
//	S4: a shard has at most one open batch, and none during Restore or Destroy. Views and snapshots can
//	    overlap with any operation.
//	S5: Open first checks, without writing, that the files are in a state that a clean shutdown or a
//	    crash could have left. If they are not, it returns a *DamagedError and changes nothing.
//	S6: readable data is not assumed to be durable. A file or name whose sync failed is abandoned or
//	    written again, never just synced again.
//	S7: a read of damaged data fails. It never returns wrong or partial data, and never exits the
//	    process (damage.go, scrub.go).
//	S8: a batch or view skips only spans that have no live rows in the state that it reads (spans.go).
//
// The store needs no write-ahead log other than the Raft log. This follows from S1, and from the fact that each batch stores
// its applied index (R1).
//
// Pebble calls the store's event listener and logger while holding its own locks, so never call Pebble while
// holding Store.mu or flusher.mu.
//
// # Storage layout
//
// A key has one row for each revision that changed it, so historical reads need no copies. A second table maps
// revisions to the keys that they changed.
//
// Pebble's write-ahead log is disabled. A crash can lose the latest batches, each as a whole (R1), and Raft
// replays them from the stored applied index. Pebble is flushed before log compaction, and one flush serves all
// waiting shards.
//
// A snapshot is a consistent view of one shard, streamed in checksummed frames. The receiver builds sorted tables from it, and
// replaces the shard's old data with those tables atomically and durably, using Pebble's IngestAndExcise.
//
// ops/data/datadir locks the directory, and stores the node's identity, the log layout and a marker for each started
// replica. A replica that has lost its log has forgotten its votes, and is not restarted. The node becomes
// read-only before its disk is full.
//
// Storage usage is measured in byte-milliseconds, and is updated by the writes that change a namespace's size. The namespace's
// state row has the usage up to its last change. Each hour with a change adds a row, which is kept for 400 days. The usage of
// other hours is derived from the preceding row. The result is exact and identical on all replicas, and idle namespaces cause no
// writes.
//
// The data of a deleted namespace is purged after its catalog record is removed. The first purge command deletes the namespace's
// contiguous rows with one range tombstone, at constant cost, or individually if there are few. Later commands delete, a batch at
// a time, the rows that are interleaved with those of other namespaces, such as leases. The shard remembers the namespace's epoch
// and that it was deleted, so that a late command is rejected instead of running in an empty namespace. The namespace's watches
// are closed.
package store
