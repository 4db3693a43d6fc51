// Package raftlog keeps the Raft logs of a node's replicas on disk. It is the consensus library's log store.
//
// A log is written at its end, dropped from its beginning, and hardly ever read. So all replicas append to one file,
// a write is one system call and one sync on the caller's goroutine, and nothing is sorted or compacted. The library's
// own store, a Pebble, writes each entry three times and syncs on another goroutine.
//
// A store is a row of segments, and each segment a row of batches: what one sync has made durable. record.go draws them.
//
//	segment 7    | checkpoint | batch | batch | ... |   sealed: only its entries are read, by their places
//	segment 8    | checkpoint | batch | batch | ... |
//	segment 9    | checkpoint | batch |                 written to; all that a start reads
//	segment 10   |                                      made ready meanwhile
//
// The invariants:
//
//	J1: a segment begins with a checkpoint, which has all that is known of each replica, and the places of its entries.
//	J2: a batch is synced before the next one is written, and shares no block with another one. So only the last one can
//	    be torn, and one that is whole behind one that is not proves damage.
//	J3: a segment is given up only when a synced batch says that none of its entries is needed.
//	J4: a segment ends with a batch that says so, once the next one has its checkpoint. So the loss of the active one is noticed.
//	J5: the length file has a position up to which the log was synced. It is written after each sync, before the caller
//	    continues, and is itself synced within a second. A log that ends before that position is damaged. An incomplete
//	    batch after it, or a missing length file, is the result of an ordinary crash.
//	J6: a batch that can be read is not known to be on disk. After a failed sync Linux keeps the pages in its cache and marks
//	    them clean, so another sync does not write them. Nothing is written after a failed sync, and a start writes the
//	    last batch again unless the length file covers it.
//
// A change of nothing but a commit index is written and not synced, since Raft learns it again. It lies where the next
// batch will, which repeats it: so J2 holds. That saves a replica of a group every other sync of a lone caller.
//
// Files that were given up are used again, because a sync of a file that does not grow need not wait for the file
// system's journal, and so for all that others write. Each use has a random salt, by which its batches are told from
// those of before, and from what tenants have written into entries.
//
// store.go writes and reads, open.go finds what a crash has left, length.go keeps the length file, tidy.go frees space, and
// reader.go reads a log that is not in use and quarantines one that is damaged. scrub.go finds damage in a log that is in use,
// and repair.go removes damaged entries before a start.
package raftlog
