package rowcache

import (
	"encoding/binary"
	"hash/maphash"
	"math/bits"
	"runtime"
	"sync"

	"github.com/flotillakv/flotilla/shards/internal/prefetch"
)

// packed is a compact hash table for small values, designed to hold ten million keys per node. Entries are
// appended to buckets of a few cache lines, which are searched linearly. The memory is outside the Go heap, so it
// does not raise the garbage collector's target. The table grows up to its limit, and then evicts the oldest
// entries of a bucket.
//
// The table does not store keys. It identifies a key by 80 bits that come from two hashes with secret seeds. About one in 2^60
// lookups of an absent key therefore matches another key's entry.
//
// It is safe for concurrent use.
type packed struct {
	seed  maphash.Seed
	parts []packedPart
}

const (
	// packedParts is the number of parts into which the table is split. Each part has its own lock, and grows independently of
	// the others. Growing one part takes at most a millisecond.
	packedParts = 64
	// packedBucketBytes is the size of a bucket. A bucket holds enough entries that random variation leaves all buckets about
	// equally full.
	packedBucketBytes = 256
	// packedPartBucketsMax is the maximum number of buckets in a part. An entry stores only 16 bits of its hash, and those bits
	// must be enough to select its bucket when the part grows.
	packedPartBucketsMax = 1 << 16
	// packedBytesPerBucket is the average number of used bytes per bucket at which a part grows. Below this load factor of 5/8,
	// few buckets overflow.
	packedBytesPerBucket = packedBucketBytes * 5 / 8

	packedKeyBytes = 2 + 8
	// packedEntryBytes is the size of an entry without its value.
	packedEntryBytes = 1 + packedKeyBytes
	// ValueBytesMax limits a value in Heads or Rows, so that several entries fit in a bucket.
	ValueBytesMax = 100
)

type packedPart struct {
	sync.Mutex
	memory  []byte // reserved for the maximum number of buckets
	buckets int    // buckets in use, a power of two
	used    int    // bytes in use
	_       [16]byte
}

// packedBucket is a bucket of the hash table. Its first byte is the number of bytes that its entries use. The entries follow,
// oldest first, each in this format:
//
//	| size | hash | tag | value    |
//	| 1 B  | 2 B  | 8 B | the rest |
type packedBucket []byte

// newPacked returns a table with the given size limit, rounded down to a power of two but at least 16 KiB.
func newPacked(bytes int64) *packed {
	buckets := packedPartBucketsMax
	for buckets > 1 && int64(buckets)*packedBucketBytes*packedParts > bytes {
		buckets /= 2
	}
	p := &packed{seed: maphash.MakeSeed(), parts: make([]packedPart, packedParts)}
	memory, free := reserve(packedParts * buckets * packedBucketBytes)
	// Attach the cleanup that frees the memory to the slice of parts instead of to p. A caller can still be using a part after p
	// has become unreachable.
	runtime.AddCleanup(&p.parts[0], func(free func()) { free() }, free)
	for i := range p.parts {
		size := buckets * packedBucketBytes
		p.parts[i].memory, p.parts[i].buckets = memory[i*size:(i+1)*size:(i+1)*size], 1
	}
	return p
}

// Key identifies a key in Heads or Rows. Its hash selects the bucket.
type Key struct{ tag, hash uint64 }

// Key builds a Key from a row's prefix and the store's hash of that prefix.
func (p *packed) Key(prefix []byte, hash uint64) Key {
	return Key{tag: maphash.Bytes(p.seed, prefix), hash: hash}
}

// Prefetch starts loading the bucket of a key with the given hash.
func (p *packed) Prefetch(hash uint64) {
	k := Key{hash: hash}
	part := p.part(k)
	part.Lock()
	bucket := part.bucket(k)
	part.Unlock()
	prefetch.Slice(bucket)
}

// get appends a key's value to b.
func (p *packed) get(b []byte, k Key) ([]byte, bool) {
	part := p.part(k)
	part.Lock()
	defer part.Unlock()
	bucket := part.bucket(k)
	at := bucket.place(k)
	if at < 0 {
		return b, false
	}
	return append(b, bucket[at+packedEntryBytes:at+int(bucket[at])]...), true
}

// set inserts or replaces a value of up to ValueBytesMax bytes.
func (p *packed) set(k Key, value []byte) {
	var b [packedEntryBytes + ValueBytesMax]byte
	b[0] = byte(packedEntryBytes + len(value))
	binary.LittleEndian.PutUint16(b[1:], uint16(k.hash))
	binary.LittleEndian.PutUint64(b[3:], k.tag)
	copy(b[packedEntryBytes:], value)
	p.replace(k, b[:b[0]])
}

// Remove evicts a key.
func (p *packed) Remove(k Key) { p.replace(k, nil) }

func (p *packed) replace(k Key, entry []byte) {
	part := p.part(k)
	part.Lock()
	defer part.Unlock()
	bucket := part.bucket(k)
	before := bucket.used()
	if at := bucket.place(k); at >= 0 {
		bucket.remove(at)
	}
	bucket.add(entry)
	part.used += bucket.used() - before
	if part.used > part.buckets*packedBytesPerBucket && 2*part.buckets*packedBucketBytes <= len(part.memory) {
		part.grow()
	}
}

// Clear evicts all keys and releases the memory.
func (p *packed) Clear() {
	for i := range p.parts {
		part := &p.parts[i]
		part.Lock()
		// Release memory only if the part has grown. That avoids a needless system call, which matters because Clear runs for
		// every dropped namespace.
		if part.buckets > 1 {
			release(part.memory)
		}
		part.buckets, part.used = 1, 0
		clear(part.at(0))
		part.Unlock()
	}
}

func (p *packed) part(k Key) *packedPart {
	i, _ := bits.Mul64(k.hash, uint64(len(p.parts))) // maps hashes uniformly to parts
	return &p.parts[i]
}

func (p *packedPart) at(i int) packedBucket {
	return packedBucket(p.memory[i*packedBucketBytes : (i+1)*packedBucketBytes])
}

func (p *packedPart) bucket(k Key) packedBucket {
	return p.at(int(uint16(k.hash)) & (p.buckets - 1))
}

// grow doubles the buckets and redistributes the entries.
func (p *packedPart) grow() {
	old := p.buckets
	p.buckets *= 2
	for i := range old {
		from, to := p.at(i), p.at(i+old)
		clear(to) // the new bucket may hold stale entries from before a call of Clear
		for at := 1; at < 1+from.used(); {
			if hash := binary.LittleEndian.Uint16(from[at+1:]); int(hash)&old == 0 {
				at += int(from[at])
				continue
			}
			to.add(from[at : at+int(from[at])])
			from.remove(at)
		}
	}
}

func (b packedBucket) used() int { return int(b[0]) }

// place returns the offset of a key's entry in the bucket, or -1 if the bucket does not contain the key.
func (b packedBucket) place(k Key) int {
	prefetch.Slice(b) // the search would otherwise wait for one cache line after another
	for at := 1; at < 1+b.used(); at += int(b[at]) {
		if binary.LittleEndian.Uint64(b[at+3:]) == k.tag && binary.LittleEndian.Uint16(b[at+1:]) == uint16(k.hash) {
			return at
		}
	}
	return -1
}

func (b packedBucket) remove(at int) {
	size := int(b[at])
	copy(b[at:], b[at+size:1+b.used()])
	b[0] -= byte(size)
}

// add appends an entry, evicting the oldest entries if necessary.
func (b packedBucket) add(entry []byte) {
	for 1+b.used()+len(entry) > len(b) {
		b.remove(1)
	}
	copy(b[1+b.used():], entry)
	b[0] += byte(len(entry))
}
