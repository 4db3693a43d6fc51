// Package store keeps the data of this node's shards in one Pebble, which it
// alone imports: the key layout, batches, views, snapshots and flushing. It
// gives rows no meaning; that is shards/mvcc's and shards/machine's.
//
// DESIGN.md tells what survives a crash and why. In short:
//
//	S1: a shard's state after a crash is its state after one of its committed
//	    batches, never between two and never out of order.
//	S2: what was committed before a Flush began is there after it returned.
//	S3: Restore and Destroy replace a shard's data in one step, which is
//	    durable when they return; no other shard's data is touched.
//	S4: one batch of a shard is open at a time, and none during Restore or
//	    Destroy. Views and snapshots are free to overlap with everything.
//	S5: Open changes nothing until it has checked, read-only, that a crash can
//	    have left the files as they are. Otherwise it returns a *DamagedError.
//	S6: nothing is trusted to be on disk because it can be read. A file or name
//	    whose sync failed is abandoned or written again, never just synced again.
//	S7: a read that meets damage fails. It never returns wrong or partial data,
//	    and never ends the process (damage.go, scrub.go).
//
// S1 and R1 together make the Raft log the only write-ahead log.
//
// Locks: Pebble calls the store's event listener and logger with locks of its
// own held, so Pebble is never called under Store.mu or flusher.mu.
//
// # What lies where
//
// One Pebble per node holds all shards. A key is stored once for each revision that changed it, so
// reads at a revision and history need no copies; a second table maps revisions to the keys that
// they changed.
//
// Pebble's own write-ahead log is off. A crash may lose the newest batches, each of them
// as a whole (R1), and Raft replays the log from the applied index
// that is left. Before the log is shortened, Pebble is flushed; one flush serves all shards that ask.
//
// A snapshot is a consistent view of one shard, streamed in checksummed frames. The receiver builds
// sorted tables from it and swaps them in, in one durable step that touches no other shard
// (ingest-and-excise).
//
// ops/datadir keeps one process per directory, the node's identity, the layout that the logs were
// made with, and a mark for each replica that was started there: a replica whose log is gone has
// forgotten its promises and is not started again. When the disk is nearly full the node turns
// read-only before it is really full.
//
// Usage over time, in bytes times milliseconds, is kept up to date by the writes that change
// it. The counters in a namespace's row have the total until the last change,
// and each hour with a change leaves one row, for 400 days. All other hours follow from the row
// before. So the figure is exact and the same on every replica, and an idle namespace costs nothing.
//
// A deleted namespace loses its record in the catalog, and then its rows. The first command
// hides those that lie together under one range tombstone, which costs the same for a thousand keys and
// ten million; a few are deleted one by one. The next ones remove, slice by slice, its rows that lie among those of other namespaces,
// such as leases. The shard keeps its epoch and the fact that it was dropped, so that a late command
// does not find an empty namespace. Its watches end.
package store
