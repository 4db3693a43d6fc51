package raftlog

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/lni/dragonboat/v4/raftpb"
)

type replicaID struct{ shard, replica uint64 }

// place is where a stored entry lies.
type place struct{ segment, offset, size uint32 }

// recordBytes is what the entry's record takes at most.
func (p place) recordBytes() int64 { return 1 + 3*binary.MaxVarintLen64 + 4 + int64(p.size) }

// replica is what is known of one.
type replica struct {
	// bootstrap and snapshot are encoded; nil for none.
	bootstrap, snapshot []byte
	snapshotIndex       uint64
	state               raftpb.State
	// places are those of the entries from first on.
	first  uint64
	places []place
}

// end is the index behind the last entry.
func (r *replica) end() uint64 { return r.first + uint64(len(r.places)) }

// index is what the records that were written say. It changes by apply alone, so a start finds what was there before.
type index struct {
	replicas map[replicaID]*replica
	// needed is how many bytes of each segment are entries of a replica; others are not in it.
	needed map[uint32]int64
	// sealed says that the last record was of kindSealed.
	sealed bool
}

func newIndex() index {
	return index{replicas: make(map[replicaID]*replica), needed: make(map[uint32]int64)}
}

// of returns what is known of a replica, which may be nothing. It is not to be changed.
func (x *index) of(id replicaID) *replica {
	if r := x.replicas[id]; r != nil {
		return r
	}
	return &replica{first: 1}
}

// apply takes in the records of the batch at an offset of a segment.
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

// applyOne takes in a record that ends at a place.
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

// put notes the place of a replica's i-th entry. If it is the last one, those behind it are gone.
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

// checkpoint adds records that say all that the index knows (J1).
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
