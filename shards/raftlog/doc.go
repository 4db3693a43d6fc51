// Package raftlog stores the Raft logs of a node's replicas on disk. It is the Raft library's log store.
//
// A log is appended to, truncated from the front, and rarely read. All replicas therefore append to one file,
// with one system call and one sync on the caller's goroutine, and nothing is sorted or compacted. The library's
// own Pebble store writes each entry three times and syncs on another goroutine.
//
// A store is a sequence of segments, each a sequence of batches, one per sync. record.go shows the format.
//
//	segment 7    | checkpoint | batch | batch | ... |   sealed: only its entries are read, by offset
//	segment 8    | checkpoint | batch | batch | ... |
//	segment 9    | checkpoint | batch |                 active: the only segment read at startup
//	segment 10   |                                      prepared in the background
//
// The invariants:
//
//	J1: a segment starts with a checkpoint, which holds each replica's state and entry offsets.
//	J2: a batch is synced before the next is written, and shares no block with another. Only the last batch can be
//	    torn, so an intact batch after a broken one proves corruption.
//	J3: a segment is released only after a synced batch records that none of its entries is needed.
//	J4: a segment gets an end marker once the next has its checkpoint, so a lost active segment is detected.
//	J5: the length file holds a position up to which the log was synced. It is written after each sync, before the
//	    caller continues, and is itself synced within a second. A log that ends before that position is damaged. An
//	    incomplete batch after it, or a missing length file, results from an ordinary crash.
//	J6: a readable batch is not necessarily on disk. After a failed sync, Linux marks the cached pages clean, so
//	    another sync does not write them. Nothing is written after a failed sync, and startup rewrites the last
//	    batch unless the length file covers it.
//
// An update of only the commit index is not synced, because Raft can recover it. The next batch overwrites and
// repeats it, which preserves J2. With a single caller, this halves the syncs of a replicated shard.
//
// Released files are reused, because syncing a file that does not grow avoids waiting for the file system journal
// and other writers. A random salt for each use distinguishes its batches from older ones and from tenant data.
//
// store.go writes and reads, open.go recovers from crashes, length.go maintains the length file, and tidy.go
// frees space. reader.go reads a closed log and quarantines a damaged one. scrub.go finds damage in an open log,
// and repair.go removes damaged entries before startup.
package raftlog
