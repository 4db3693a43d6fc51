package rowcache

import (
	"encoding/binary"
	"hash/maphash"
	"math/bits"
	"runtime"
	"sync"
)

// packed remembers a few bytes for each of many keys, in as little memory as can be: what
// it keeps of ten million keys is to fit into a node. So entries are packed as they come
// into buckets of a few cache lines, which are searched from one end to the other. The
// memory is not Go's, whose garbage may grow with what is in use. It grows with the
// entries up to its bound; then what was set longest ago in the same bucket makes room.
//
// A key is known by 80 bits of two hashes with secret seeds, not by its bytes: of 2^60
// searches for a key that is not there one is expected to find another one.
//
// Safe for concurrent use: shards share it.
type packed struct {
	seed  maphash.Seed
	parts []packedPart
}

const (
	// packedParts is among how many parts, each with a lock, the keys are divided. A part
	// grows by itself, which takes a millisecond at most.
	packedParts = 64
	// packedBucketBytes is large enough that buckets are about equally full.
	packedBucketBytes = 256
	// packedPartBucketsMax is how many buckets of a part the stored bits of a hash can tell.
	packedPartBucketsMax = 1 << 16
	// A part gets more buckets when five eighths of its bytes are in use: few buckets are
	// full before.
	packedBytesPerBucket = packedBucketBytes * 5 / 8

	packedKeyBytes = 2 + 8
	// packedEntryBytes is what an entry takes beside what it remembers.
	packedEntryBytes = 1 + packedKeyBytes
	// ValueBytesMax leaves room for others in a bucket.
	ValueBytesMax = 100
)

type packedPart struct {
	sync.Mutex
	memory  []byte // of all the buckets that there may be
	buckets int    // a power of two: those in use
	used    int    // bytes in them
	_       [16]byte
}

// packedBucket is how many bytes are in use, and the entries one after the other, those
// that were set last at the end:
//
//	| size | hash | tag | what is remembered |
//	| 1 B  | 2 B  | 8 B | the rest           |
type packedBucket []byte

// newPacked makes one that takes so many bytes at most, rounded down to a power of two,
// and 16 KiB at least.
func newPacked(bytes int64) *packed {
	buckets := packedPartBucketsMax
	for buckets > 1 && int64(buckets)*packedBucketBytes*packedParts > bytes {
		buckets /= 2
	}
	p := &packed{seed: maphash.MakeSeed(), parts: make([]packedPart, packedParts)}
	memory, free := reserve(packedParts * buckets * packedBucketBytes)
	// Whoever uses the memory has one of the parts, but maybe nothing else of this.
	runtime.AddCleanup(&p.parts[0], func(free func()) { free() }, free)
	for i := range p.parts {
		size := buckets * packedBucketBytes
		p.parts[i].memory, p.parts[i].buckets = memory[i*size:(i+1)*size:(i+1)*size], 1
	}
	return p
}

// Key is what a key is known by. Its hash tells its bucket.
type Key struct{ tag, hash uint64 }

// Key makes a key's packedKey of its prefix, and of recents' hash of that.
func (p *packed) Key(prefix []byte, hash uint64) Key {
	return Key{tag: maphash.Bytes(p.seed, prefix), hash: hash}
}

// get appends what is remembered of a key to b.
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

// set remembers up to packedValueBytesMax bytes of a key, in the place of what was there.
func (p *packed) set(k Key, value []byte) {
	var b [packedEntryBytes + ValueBytesMax]byte
	b[0] = byte(packedEntryBytes + len(value))
	binary.LittleEndian.PutUint16(b[1:], uint16(k.hash))
	binary.LittleEndian.PutUint64(b[3:], k.tag)
	copy(b[packedEntryBytes:], value)
	p.replace(k, b[:b[0]])
}

// Remove forgets a key.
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

// Clear forgets all keys, and gives the memory back.
func (p *packed) Clear() {
	for i := range p.parts {
		part := &p.parts[i]
		part.Lock()
		if part.buckets > 1 { // else it is a system call for nothing, and there is a clear for each namespace that is dropped
			release(part.memory)
		}
		part.buckets, part.used = 1, 0
		clear(part.at(0))
		part.Unlock()
	}
}

func (p *packed) part(k Key) *packedPart {
	i, _ := bits.Mul64(k.hash, uint64(len(p.parts))) // as evenly as the hashes
	return &p.parts[i]
}

func (p *packedPart) at(i int) packedBucket {
	return packedBucket(p.memory[i*packedBucketBytes : (i+1)*packedBucketBytes])
}

func (p *packedPart) bucket(k Key) packedBucket {
	return p.at(int(uint16(k.hash)) & (p.buckets - 1))
}

// grow makes twice as many buckets, and moves to the new ones what belongs there.
func (p *packedPart) grow() {
	old := p.buckets
	p.buckets *= 2
	for i := range old {
		from, to := p.at(i), p.at(i+old)
		clear(to) // it may have been in use before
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

// place is where a key is, or -1.
func (b packedBucket) place(k Key) int {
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

// add appends an entry, for which the first ones make room.
func (b packedBucket) add(entry []byte) {
	for 1+b.used()+len(entry) > len(b) {
		b.remove(1)
	}
	copy(b[1+b.used():], entry)
	b[0] += byte(len(entry))
}
