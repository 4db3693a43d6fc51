package raftlog

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"slices"

	"github.com/lni/dragonboat/v4/raftpb"
)

// A batch begins at a multiple of blockBytes, and zeros fill its last block. Fixed numbers are little endian:
//
//	batch  | salt | size | checksum | records ...     the checksum is CRC-32C of the records
//	       | 8 B  | 4 B  | 4 B      | size bytes
//
//	record | kind | shard   | replica | size | body
//	       | 1 B  | uvarint | uvarint | 4 B  | size bytes
const (
	blockBytes       = 4096
	batchHeaderBytes = 8 + 4 + 4
)

// kind is what a record says of its replica. The numbers are stored; those in bodies are uvarints.
type kind byte

const (
	// kindBootstrap has a raftpb.Bootstrap.
	kindBootstrap kind = 1
	// kindState has the term, the vote and the commit index.
	kindState kind = 2
	// kindSnapshot has the index of the newest snapshot, and its raftpb.Snapshot.
	kindSnapshot kind = 3
	// kindEntry has an index and a stored entry, which is the last of the log then.
	kindEntry kind = 4
	// kindMoved has the same, of an entry that the log has already: only its place changes.
	kindMoved kind = 5
	// kindDropped has the index up to which entries are not needed.
	kindDropped kind = 6
	// kindPlaces replaces all entries. It has the first index, and for each entry its segment, offset and size.
	kindPlaces kind = 7
	// kindRemoved is empty: nothing is left of the replica.
	kindRemoved kind = 8
	// kindSealed is empty, of no replica, and ends a segment: the next one has its checkpoint.
	kindSealed kind = 9
)

// A stored entry is the CRC-32C of a raftpb.Entry, and the entry: it is read without its batch.
const checksumBytes = 4

var errMalformed = errors.New("a record is malformed")

func checksum(b []byte) uint32 { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }

func wholeBlocks(bytes int64) int64 { return (bytes + blockBytes - 1) / blockBytes * blockBytes }

// batch is one that is being put together.
type batch struct {
	bytes []byte
	body  int // where that of the last record begins
}

// batchBytesKept is how much of a batch's memory is kept for the next one.
const batchBytesKept = 8 << 20

func (b *batch) reset() {
	if cap(b.bytes) > batchBytesKept {
		b.bytes = nil
	}
	b.bytes = append(b.bytes[:0], make([]byte, batchHeaderBytes)...)
}

// begin begins a record whose body has the numbers. More can be appended until end.
func (b *batch) begin(k kind, id replicaID, numbers ...uint64) {
	b.bytes = append(b.bytes, byte(k))
	b.numbers(id.shard, id.replica)
	b.bytes = append(b.bytes, 0, 0, 0, 0)
	b.body = len(b.bytes)
	b.numbers(numbers...)
}

func (b *batch) numbers(numbers ...uint64) {
	for _, n := range numbers {
		b.bytes = binary.AppendUvarint(b.bytes, n)
	}
}

func (b *batch) end() {
	binary.LittleEndian.PutUint32(b.bytes[b.body-4:], uint32(len(b.bytes)-b.body))
}

// add adds a record whose body has the numbers, and then the bytes.
func (b *batch) add(k kind, id replicaID, bytes []byte, numbers ...uint64) {
	b.begin(k, id, numbers...)
	b.bytes = append(b.bytes, bytes...)
	b.end()
}

func (b *batch) addState(id replicaID, state raftpb.State) {
	b.add(kindState, id, nil, state.Term, state.Vote, state.Commit)
}

func (b *batch) addEntry(id replicaID, entry *raftpb.Entry) {
	b.begin(kindEntry, id, entry.Index)
	at := len(b.bytes) + checksumBytes
	b.bytes = slices.Grow(b.bytes, checksumBytes+entry.SizeUpperLimit())
	encoded := raftpb.MustMarshalTo(entry, b.bytes[at:cap(b.bytes)])
	b.bytes = b.bytes[:at+len(encoded)]
	binary.LittleEndian.PutUint32(b.bytes[at-checksumBytes:], checksum(encoded))
	b.end()
}

func (b *batch) addPlaces(id replicaID, first uint64, places []place) {
	b.begin(kindPlaces, id, first)
	for _, p := range places {
		b.numbers(uint64(p.segment), uint64(p.offset), uint64(p.size))
	}
	b.end()
}

// records are those that were added.
func (b *batch) records() []byte { return b.bytes[batchHeaderBytes:] }

// seal returns the batch as it is written, filled up to a size.
func (b *batch) seal(salt uint64, size int64) []byte {
	binary.LittleEndian.PutUint64(b.bytes, salt)
	binary.LittleEndian.PutUint32(b.bytes[8:], uint32(len(b.records())))
	binary.LittleEndian.PutUint32(b.bytes[12:], checksum(b.records()))
	n := len(b.bytes)
	sealed := append(b.bytes, make([]byte, int(size)-n)...)
	b.bytes = sealed[:n]
	return sealed
}

// startsBatch reports whether a batch, complete or not, starts at an offset of a segment.
func startsBatch(content []byte, offset int64, salt uint64) bool {
	return offset+8 <= int64(len(content)) && binary.LittleEndian.Uint64(content[offset:]) == salt
}

// recordsAt returns the records of the batch at an offset of a segment; ok is false if no whole one is there.
func recordsAt(content []byte, offset int64, salt uint64) (records []byte, ok bool) {
	if offset+batchHeaderBytes > int64(len(content)) || !startsBatch(content, offset, salt) {
		return nil, false
	}
	header, rest := content[offset:], content[offset+batchHeaderBytes:]
	size := int64(binary.LittleEndian.Uint32(header[8:]))
	if size > int64(len(rest)) {
		return nil, false
	}
	// A header that is torn behind the salt may say that there is nothing, whose checksum is 0.
	return rest[:size], size > 0 && checksum(rest[:size]) == binary.LittleEndian.Uint32(header[12:])
}

// decoder takes numbers and bytes off what is left. Once something is missing it is bad, and returns zeros.
type decoder struct {
	rest []byte
	bad  bool
}

func (d *decoder) number() uint64 {
	n, size := binary.Uvarint(d.rest)
	if size <= 0 {
		d.rest, d.bad = nil, true
		return 0
	}
	d.rest = d.rest[size:]
	return n
}

// record takes the next record.
func (d *decoder) record() (k kind, id replicaID, body decoder) {
	k, d.rest = kind(d.rest[0]), d.rest[1:]
	id = replicaID{d.number(), d.number()}
	if len(d.rest) < 4 || int64(binary.LittleEndian.Uint32(d.rest)) > int64(len(d.rest)-4) {
		d.rest, d.bad = nil, true
		return k, id, decoder{bad: true}
	}
	end := 4 + int(binary.LittleEndian.Uint32(d.rest))
	body.rest, d.rest = d.rest[4:end], d.rest[end:]
	return k, id, body
}

// isWhole reports whether a stored entry is as it was written.
func isWhole(stored []byte) bool {
	return len(stored) > checksumBytes && checksum(stored[checksumBytes:]) == binary.LittleEndian.Uint32(stored)
}
