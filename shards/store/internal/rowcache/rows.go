package rowcache

import "encoding/binary"

// Rows caches recently written unversioned rows, so that applying a command does not search the memtables. Locks and lease
// renewals rewrite the same few rows, and without the cache, each lookup would have to skip all the obsolete copies of a row in
// the memtables.
//
// Like Heads, this cache includes the uncommitted writes of each shard's open batch, so only that batch may use it.
type Rows struct {
	*packed
	// large has the values that do not fit in the packed table, such as queue messages, which are read when they are delivered and
	// again when they are deleted. A value counts only while its key's entry in the packed table is rowLarge. Evicting that entry
	// is therefore enough to invalidate it.
	large *slots
}

// rowsBytes is the size limit of the Rows cache. It is enough for tens of thousands of rows.
const rowsBytes = 4 << 20

// largeRowsBytes is the size limit of Rows.large.
const largeRowsBytes = 12 << 20

// NewRows returns an empty cache, which the caller must close.
func NewRows() Rows { return Rows{newPacked(rowsBytes), newSlots(largeRowsBytes)} }

// Close frees the memory of the large values.
func (r Rows) Close() { r.large.Close() }

// An entry starts with one of these bytes. The value follows rowPresent.
const (
	rowAbsent byte = iota
	rowPresent
	rowLarge
)

// Put caches a row, or evicts it if the value is too large.
func (r Rows) Put(k Key, value []byte) {
	if len(value) >= ValueBytesMax {
		r.Remove(k)
		return
	}
	var b [ValueBytesMax]byte
	b[0] = rowPresent
	r.set(k, b[:1+copy(b[1:], value)])
}

// PutAnySize is like Put, but also caches values of up to about 16 KiB.
func (r Rows) PutAnySize(k Key, value []byte) {
	if len(value) < ValueBytesMax {
		r.Put(k, value)
		return
	}
	key := k.bytes()
	r.large.set(k.hash, key[:], nil, value, nil)
	r.set(k, []byte{rowLarge})
}

// Free releases the space of a value from PutAnySize, so that deleted rows do not displace others.
func (r Rows) Free(k Key) {
	key := k.bytes()
	r.large.Remove(k.hash, key[:], nil)
}

// PutAbsent caches that a row does not exist.
func (r Rows) PutAbsent(k Key) { r.set(k, []byte{rowAbsent}) }

// Find returns a row's value and whether the row exists, if the row is cached. The value is stored in buffer.
func (r Rows) Find(buffer *[]byte, k Key) (value []byte, exists, cached bool) {
	if *buffer, cached = r.get((*buffer)[:0], k); !cached {
		return nil, false, false
	}
	if (*buffer)[0] == rowLarge {
		key := k.bytes()
		*buffer, cached = r.large.get((*buffer)[:0], k.hash, key[:])
		return *buffer, cached, cached
	}
	return (*buffer)[1:], (*buffer)[0] == rowPresent, true
}

func (k Key) bytes() (b [16]byte) {
	binary.LittleEndian.PutUint64(b[:], k.tag)
	binary.LittleEndian.PutUint64(b[8:], k.hash)
	return b
}
