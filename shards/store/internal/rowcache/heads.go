package rowcache

import (
	"encoding/binary"

	"github.com/flotillakv/flotilla/shards/mvcc"
)

// Heads caches the heads of recently used keys. A head is the metadata of a key's newest version, which a put needs. With the
// head in the cache, the put needs no read. Without the cache, finding the previous version takes 60% of the time to apply a put,
// because it requires a seek through all LSM levels and usually a disk read. A cached key typically uses 20 to 25 bytes.
//
// Only a shard's open batch writes to the cache (S4). The cache includes that batch's uncommitted writes, so a view may use only
// the head of a revision that it has found itself, and a batch that is discarded evicts the keys that it wrote. A newly written
// version always becomes the key's head, because versions are written in revision order (see mvcc.Writer).
type Heads struct{ *packed }

// NewHeads returns a cache that grows to at most the given size.
func NewHeads(bytes int64) Heads { return Heads{newPacked(bytes)} }

// NewTinyHeads returns a cache with only a few buckets, for tests that need evictions.
func NewTinyHeads(buckets int) Heads {
	h := NewHeads(int64(buckets * packedParts * packedBucketBytes))
	h.parts = h.parts[:1]
	return h
}

// Find returns a key's head, if it is cached.
func (h Heads) Find(k Key) (mvcc.Head, bool) {
	var buffer [ValueBytesMax]byte
	b, ok := h.get(buffer[:0], k)
	if !ok {
		return mvcc.Head{}, false
	}
	return decodeHead(b), true
}

// IsAt reports whether a key's cached head has the given revision.
func (h Heads) IsAt(k Key, rev mvcc.Revision) bool {
	head, ok := h.Find(k)
	return ok && head.ModRevision == rev
}

// Put caches a key's head. If the head says that the key does not exist, Put evicts the key instead. Absent keys are not worth
// caching, because Bloom filters already make their lookups cheap.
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
