package rowcache

import (
	"encoding/binary"

	"github.com/flotillakv/flotilla/shards/mvcc"
)

// Heads remembers the heads of the keys that were written or looked up last, so
// that a put of a key that it knows reads nothing. Finding the version that a
// put replaces was three fifths of applying one: a seek through all levels, and
// mostly a block from disk, for a dozen bytes. A key takes 20 to 25 bytes, mostly.
//
// It shows the state of each shard's open batch, which is the only one that
// changes or asks it (S4): a batch that is given up takes its keys out again.
// So it cannot serve views. A version that is written is its key's head, because
// versions are written in the order of their revisions (see mvcc.Writer).
type Heads struct{ *packed }

// NewHeads returns a cache that grows to at most the given size.
func NewHeads(bytes int64) Heads { return Heads{newPacked(bytes)} }

// NewTinyHeads returns a cache with only a few buckets, for tests that need evictions.
func NewTinyHeads(buckets int) Heads {
	h := NewHeads(int64(buckets * packedParts * packedBucketBytes))
	h.parts = h.parts[:1]
	return h
}

// Find returns a key's head, if it is known.
func (h Heads) Find(k Key) (mvcc.Head, bool) {
	var buffer [ValueBytesMax]byte
	b, ok := h.get(buffer[:0], k)
	if !ok {
		return mvcc.Head{}, false
	}
	return decodeHead(b), true
}

// IsAt reports whether a key's head is known to be of the revision.
func (h Heads) IsAt(k Key, rev mvcc.Revision) bool {
	head, ok := h.Find(k)
	return ok && head.ModRevision == rev
}

// Put remembers a key's head. A key that does not exist is forgotten: it is
// found in no table, which the filters tell without reading any.
func (h Heads) Put(k Key, head mvcc.Head) {
	if !head.Exists {
		h.Remove(k)
		return
	}
	var buffer [ValueBytesMax]byte
	h.set(k, appendHead(buffer[:0], head))
}

func appendHead(b []byte, head mvcc.Head) []byte {
	b = binary.AppendUvarint(b, uint64(head.ModRevision))
	b = binary.AppendUvarint(b, uint64(head.ModRevision-head.CreateRevision))
	b = binary.AppendUvarint(b, head.Version)
	b = binary.AppendVarint(b, head.Lease)
	return binary.AppendUvarint(b, uint64(head.ValueBytes))
}

func decodeHead(b []byte) mvcc.Head {
	next := func() uint64 {
		value, n := binary.Uvarint(b)
		b = b[n:]
		return value
	}
	mod := next()
	create := mod - next()
	version := next()
	lease, n := binary.Varint(b)
	b = b[n:]
	return mvcc.Head{
		Exists: true, ModRevision: mvcc.Revision(mod), CreateRevision: mvcc.Revision(create),
		Version: version, Lease: lease, ValueBytes: int(next()),
	}
}
