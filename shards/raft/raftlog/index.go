package raftlog

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/lni/dragonboat/v4/raftpb"
)

type replicaID struct{ shard, replica uint64 }

// place is the location of a stored entry.
type place struct{ segment, offset, size uint32 }

// recordBytes returns the maximum size of the entry's record.
func (p place) recordBytes() int64 { return 1 + 3*binary.MaxVarintLen64 + 4 + int64(p.size) }

// replica is the in-memory state of one replica's log.
type replica struct {
	// bootstrap is the encoded raftpb.Bootstrap, and snapshot is the encoded raftpb.Snapshot. Each is nil if it is absent.
	bootstrap, snapshot []byte
	snapshotIndex       uint64
	state               raftpb.State
	// first is the Raft index of the oldest entry. places holds the location of each entry, starting with that one.
	first  uint64
	places []place
}

// end returns the index after the last entry.
func (r *replica) end() uint64 { return r.first + uint64(len(r.places)) }

// index is the in-memory state that results from the written records. Only apply changes it, so replaying the records at
// startup rebuilds the same state.
type index struct {
	replicas map[replicaID]*replica
	// needed is the number of bytes of live entries in each segment. Segments without live entries are absent.
	needed map[uint32]int64
	// sealed is true if the last record was of kindSealed.
	sealed bool
}

func newIndex() index {
	return index{replicas: make(map[replicaID]*replica), needed: make(map[uint32]int64)}
}

// of returns a replica's state, which is empty for an unknown replica. Only apply may modify the result.
func (x *index) of(id replicaID) *replica {
	if r := x.replicas[id]; r != nil {
		return r
	}
	return &replica{first: 1}
}

// apply updates the index with the records of the batch at the given offset of a segment.
func (x *index) apply(records []byte, segment uint32, offset int64) error {
	for d := (decoder{rest: records}); len(d.rest) > 0; {
		k, id, body := d.record()
		if x.sealed = k == kindSealed; x.sealed {
			continue
		}
		end := place{segment: segment, offset: uint32(offset + batchHeaderBytes + int64(len(records)-len(d.rest)))}
		r := x.of(id)
		x.replicas[id] = r
		if err := x.applyOne(k, r, &body, end); err != nil {
			return fmt.Errorf("replica %d of shard %d: %w", id.replica, id.shard, err)
		}
		if k == kindRemoved {
			delete(x.replicas, id)
		}
	}
	return nil
}

// applyOne updates the index with one record, given the record's kind, its body and the location at which it ends.
func (x *index) applyOne(k kind, r *replica, body *decoder, end place) error {
	switch k {
	case kindBootstrap:
		r.bootstrap = bytes.Clone(body.rest)
	case kindState:
		r.state = raftpb.State{Term: body.number(), Vote: body.number(), Commit: body.number()}
	case kindSnapshot:
		r.snapshotIndex = body.number()
		r.snapshot = bytes.Clone(body.rest)
	case kindEntry, kindMoved:
		at := body.number()
		size := uint32(len(body.rest))
		if at < r.first || at > r.end() || k == kindMoved && at == r.end() {
			return fmt.Errorf("%w: entry %d does not fit a log from %d to %d", errMalformed, at, r.first, r.end()-1)
		}
		x.put(r, int(at-r.first), place{end.segment, end.offset - size, size}, k == kindEntry)
	case kindDropped:
		if upTo := min(body.number(), r.end()-1); upTo >= r.first && len(r.places) > 0 {
			n := upTo - r.first + 1
			x.release(r.places[:n])
			r.first, r.places = r.first+n, append([]place(nil), r.places[n:]...)
		}
	case kindPlaces:
		x.release(r.places)
		r.first, r.places = body.number(), nil
		for len(body.rest) > 0 {
			x.put(r, len(r.places), place{uint32(body.number()), uint32(body.number()), uint32(body.number())}, true)
		}
	case kindRemoved:
		x.release(r.places)
	default:
		return fmt.Errorf("a record is of kind %d, which this version does not know", k)
	}

	if body.bad {
		return errMalformed
	}
	return nil
}

// put records the location of a replica's i-th entry. If last is true, the entry becomes the last one in the log, and all later
// entries are discarded.
func (x *index) put(r *replica, i int, p place, last bool) {
	if last {
		x.release(r.places[i:])
		r.places = append(r.places[:i], p)
	} else {
		x.release(r.places[i : i+1])
		r.places[i] = p
	}
	x.needed[p.segment] += p.recordBytes()
}

func (x *index) release(places []place) {
	for _, p := range places {
		if x.needed[p.segment] -= p.recordBytes(); x.needed[p.segment] == 0 {
			delete(x.needed, p.segment)
		}
	}
}

// checkpoint adds records to b from which the whole index can be rebuilt (J1).
func (x *index) checkpoint(b *batch) {
	b.add(kindRemoved, replicaID{}, nil) // a placeholder, so that the batch is not empty
	for id, r := range x.replicas {
		if r.bootstrap != nil {
			b.add(kindBootstrap, id, r.bootstrap)
		}
		if r.snapshot != nil {
			b.add(kindSnapshot, id, r.snapshot, r.snapshotIndex)
		}
		b.addState(id, r.state)
		b.addPlaces(id, r.first, r.places)
	}
}
