package store

import (
	"bytes"
	"maps"
	"slices"

	"github.com/flotillakv/flotilla/shards/mvcc"
)

// An overlay is a hash index of a batch's writes, by key prefix. It serves point lookups, so that the Pebble batch can stay
// unindexed. All versions of a key share one entry. Keys and values point into the Pebble batch, or into pendingRows.
type overlay struct {
	first   map[uint64]int32 // maps a hash to the index of the first entry with that hash
	entries []overlayEntry
}

type overlayEntry struct {
	hash   uint64
	prefix []byte
	// value is the plain row's value, or the value of the newest version that the batch wrote.
	value []byte
	// rev is the revision of that version; 0 for a plain row.
	rev mvcc.Revision
	// deleted means that the plain row was deleted, or that one of the key's versions was. In the second case, only the indexed
	// batch can determine the newest version.
	deleted bool
	// pending means that the plain row's last write is not in the Pebble batch yet (see pendingRows).
	pending bool
	// imported means that StoreVersion wrote a version of the key.
	imported bool
	// next is the index of the next entry with the same hash, or -1.
	next int32
}

// overlayKept is the maximum number of entries for which an overlay's memory is reused by the next batch. It is enough for
// the end of a full lease.
const overlayKept = 1 << 15

func newOverlay() overlay { return overlay{first: make(map[uint64]int32)} }

// reserve allocates space for more entries at once, which is much faster than growing in steps.
func (o *overlay) reserve(entries int) {
	if entries <= cap(o.entries)-len(o.entries) || entries < len(o.entries) {
		return
	}
	first := make(map[uint64]int32, len(o.first)+entries)
	maps.Copy(first, o.first)
	o.first, o.entries = first, slices.Grow(o.entries, entries+entries/16) // the margin is for the rows that follow the keys
}

// find returns the entry of a prefix, or nil if the batch did not write it.
func (o *overlay) find(hash uint64, prefix []byte) *overlayEntry {
	at, ok := o.first[hash]
	if !ok {
		return nil
	}
	for ; at >= 0; at = o.entries[at].next {
		if e := &o.entries[at]; bytes.Equal(e.prefix, prefix) {
			return e
		}
	}
	return nil
}

// index returns the position of the entry for a prefix, adding the entry if necessary. A new entry retains prefix, so the caller
// must not modify it.
func (o *overlay) index(hash uint64, prefix []byte) int32 {
	first, ok := o.first[hash]
	if !ok {
		first = -1
	}
	for at := first; at >= 0; at = o.entries[at].next {
		if bytes.Equal(o.entries[at].prefix, prefix) {
			return at
		}
	}
	at := int32(len(o.entries))
	o.first[hash] = at
	if len(o.entries) == cap(o.entries) {
		o.entries = slices.Grow(o.entries, len(o.entries)) // append would copy a large slice more often
	}
	o.entries = append(o.entries, overlayEntry{hash: hash, prefix: prefix, next: first})
	return at
}

// entry is like index, but returns the entry.
func (o *overlay) entry(hash uint64, prefix []byte) *overlayEntry {
	at := o.index(hash, prefix) // may reallocate the entries
	return &o.entries[at]
}

// putVersion records a version, and reports whether it is the newest version of its key in the batch.
func (o *overlay) putVersion(hash uint64, prefix []byte, rev mvcc.Revision, value []byte) bool {
	e := o.entry(hash, prefix)
	if rev < e.rev {
		return false
	}
	e.rev, e.value = rev, value
	return true
}

func (o *overlay) deleteVersion(hash uint64, prefix []byte) { o.entry(hash, prefix).deleted = true }

func (o *overlay) reset() {
	if len(o.entries) > overlayKept {
		*o = newOverlay()
		return
	}
	if len(o.entries) < cap(o.entries)/64 { // clearing a map takes time in proportion to its largest size
		for i := range o.entries {
			delete(o.first, o.entries[i].hash)
		}
	} else {
		clear(o.first)
	}
	clear(o.entries)
	o.entries = o.entries[:0]
}
