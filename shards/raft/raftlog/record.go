package raftlog

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"slices"

	"github.com/lni/dragonboat/v4/raftpb"
)

// A batch starts at a multiple of blockBytes, and its last block is padded with zeros. Fixed-size numbers are little-endian:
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

// kind is a record's type. The values are stored on disk. Numbers in record bodies are uvarints.
type kind byte

const (
	// kindBootstrap contains a raftpb.Bootstrap.
	kindBootstrap kind = 1
	// kindState contains the term, the vote and the commit index.
	kindState kind = 2
	// kindSnapshot contains the index of the newest snapshot, and its raftpb.Snapshot.
	kindSnapshot kind = 3
	// kindEntry contains an index and a stored entry, which becomes the last entry of the log.
	kindEntry kind = 4
	// kindMoved is like kindEntry, for an entry that is already in the log. Only the entry's location changes.
	kindMoved kind = 5
	// kindDropped contains the index up to which entries are no longer needed.
	kindDropped kind = 6
	// kindPlaces replaces all entries. It contains the first index, and each entry's segment, offset and size.
	kindPlaces kind = 7
	// kindRemoved deletes all of a replica's data. It has no body.
	kindRemoved kind = 8
	// kindSealed ends a segment once the next segment has its checkpoint (J4). It has no body and belongs to no replica.
	kindSealed kind = 9
)

// A stored entry is a CRC-32C followed by the encoded raftpb.Entry, so that it can be verified without reading its batch.
const checksumBytes = 4

var errMalformed = errors.New("a record is malformed")

func checksum(b []byte) uint32 { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }

func wholeBlocks(bytes int64) int64 { return (bytes + blockBytes - 1) / blockBytes * blockBytes }

// batch is a buffer in which a batch is built.
type batch struct {
	bytes []byte
	body  int // the offset of the last record's body
}

// batchBytesKept is the largest buffer that is kept for reuse by the next batch.
const batchBytesKept = 8 << 20

func (b *batch) reset() {
	if cap(b.bytes) > batchBytesKept {
		b.bytes = nil
	}
	b.bytes = append(b.bytes[:0], make([]byte, batchHeaderBytes)...)
}

// begin starts a record whose body begins with the given numbers. The caller can append further bytes to the body, and must then
// call the method end.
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

// add appends a record whose body consists of the numbers followed by the bytes.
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

// records returns the records added so far.
func (b *batch) records() []byte { return b.bytes[batchHeaderBytes:] }

// seal fills in the header, and returns the batch padded with zeros to the given size.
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

// recordsAt returns the records of the batch at an offset of a segment. ok is false unless the batch is complete and intact.
func recordsAt(content []byte, offset int64, salt uint64) (records []byte, ok bool) {
	if offset+batchHeaderBytes > int64(len(content)) || !startsBatch(content, offset, salt) {
		return nil, false
	}
	header, rest := content[offset:], content[offset+batchHeaderBytes:]
	size := int64(binary.LittleEndian.Uint32(header[8:]))
	if size > int64(len(rest)) {
		return nil, false
	}
	// A header that is torn after the salt can have size 0 and checksum 0, which would otherwise be valid.
	return rest[:size], size > 0 && checksum(rest[:size]) == binary.LittleEndian.Uint32(header[12:])
}

// decoder consumes numbers and records from a buffer. If the input is truncated, it sets bad and returns zeros.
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

// record consumes the next record.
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

// isWhole reports whether a stored entry matches its checksum.
func isWhole(stored []byte) bool {
	return len(stored) > checksumBytes && checksum(stored[checksumBytes:]) == binary.LittleEndian.Uint32(stored)
}
