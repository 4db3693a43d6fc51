// Package raftlog stores the Raft logs of a node's replicas on disk. It implements the log store interface of dragonboat, the
// Raft library.
//
// A log is appended to, truncated from the front, and rarely read. All replicas of a store therefore append to one file. Each
// append takes one write and one sync on the caller's goroutine, and nothing is sorted or compacted. By contrast, dragonboat's
// own Pebble-based log store writes each entry three times, and syncs on another goroutine.
//
// A store is a sequence of files called segments. Each segment is a sequence of batches, and one batch holds the records that are
// synced together. record.go shows the format.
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
// An update that changes only the commit index is written but normally not synced, because Raft can recover that index. The next
// batch overwrites the unsynced batch and repeats its contents, which preserves J2. If a replicated shard has a single client,
// this halves the number of syncs.
//
// The files of released segments are reused, because a sync of a file that has not grown does not have to wait for the file
// system journal or for other writers. Each time that a file is used, it gets a random number, called the salt, with which all of
// its batches start. The salt distinguishes these batches from older contents of the file, which include tenant data.
//
// store.go writes and reads, open.go recovers from crashes, length.go maintains the length file, and tidy.go
// frees space. reader.go reads a closed log and quarantines a damaged one. scrub.go finds damage in an open log,
// and repair.go removes damaged entries before startup.
package raftlog
