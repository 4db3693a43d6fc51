package machine

import (
	"encoding/binary"
	"math/bits"

	"github.com/flotillakv/flotilla/shards/internal/prefetch"
)

// digestTable maps a request's digest to the number of its stored response. On a busy shard, every write looks up one digest,
// inserts it and evicts another. A Go map of this size waits for memory in each of those steps. This table is less than half as
// large, because it leaves the digests in keptAnswers, and its cells can be prefetched.
//
// Its layout may differ between replicas, but its results do not.
type digestTable struct {
	// The parts grow separately, because growing the whole table would block the shard for tens of milliseconds.
	parts [1 << digestPartBits]digestPart
	// seed keeps clients from choosing request IDs that all probe the same cells.
	seed uint64
}

const (
	digestPartBits = 8
	digestCellsMin = 8
)

// digestPart is a hash table with open addressing and linear probing.
type digestPart struct {
	cells []digestCell // the length is zero or a power of two
	count int
}

type digestCell struct {
	hash   uint32
	number uint32 // noAnswer in an empty cell
}

// seedOnce sets the seed to a secret value, unless the table already has one. A secret of 0 is ignored.
func (t *digestTable) seedOnce(secret uint64, answers *keptAnswers) {
	if t.seed != 0 || secret == 0 {
		return
	}
	old := t.parts
	*t = digestTable{seed: secret}
	for i := range old {
		for _, cell := range old[i].cells {
			if cell.number != noAnswer {
				t.set(cell.number, answers)
			}
		}
	}
}

// prefetch makes a later call for the same digest faster.
func (t *digestTable) prefetch(digest requestDigest) {
	if p, hash := t.locate(digest); p.count > 0 {
		prefetch.Slice(p.cells[hash&p.mask():][:1])
	}
}

// get returns the number of a request's response, or noAnswer.
func (t *digestTable) get(digest requestDigest, answers *keptAnswers) uint32 {
	p, hash := t.locate(digest)
	if p.count == 0 {
		return noAnswer
	}
	return p.cells[p.probe(hash, digest, answers)].number
}

// set maps the digest of a response to its number.
func (t *digestTable) set(number uint32, answers *keptAnswers) {
	digest := answers.at(number).digest
	p, hash := t.locate(digest)
	if p.count >= len(p.cells)/8*5 {
		p.grow()
	}
	cell := &p.cells[p.probe(hash, digest, answers)]
	if cell.number == noAnswer {
		p.count++
	}
	*cell = digestCell{hash, number}
}

// remove deletes a digest if it is present, and moves later cells back so that probes still reach them.
func (t *digestTable) remove(digest requestDigest, answers *keptAnswers) {
	p, hash := t.locate(digest)
	if p.count == 0 {
		return
	}
	hole, mask := p.probe(hash, digest, answers), p.mask()
	if p.cells[hole].number == noAnswer {
		return
	}
	p.count--
	for next := (hole + 1) & mask; p.cells[next].number != noAnswer; next = (next + 1) & mask {
		if (next-p.cells[next].hash)&mask >= (next-hole)&mask {
			p.cells[hole], hole = p.cells[next], next
		}
	}
	p.cells[hole] = digestCell{}
}

// locate returns the part that a digest belongs to, and its hash within that part.
func (t *digestTable) locate(digest requestDigest) (*digestPart, uint32) {
	high, low := bits.Mul64(binary.LittleEndian.Uint64(digest[:])^t.seed, binary.LittleEndian.Uint64(digest[8:])^t.seed)
	return &t.parts[(high^low)>>(64-digestPartBits)], uint32(high ^ low)
}

func (p *digestPart) mask() uint32 { return uint32(len(p.cells) - 1) }

// probe returns the index of a digest's cell, or of the empty cell in which it would be inserted.
func (p *digestPart) probe(hash uint32, digest requestDigest, answers *keptAnswers) uint32 {
	mask := p.mask()
	for at := hash & mask; ; at = (at + 1) & mask {
		if cell := p.cells[at]; cell.number == noAnswer || cell.hash == hash && answers.at(cell.number).digest == digest {
			return at
		}
	}
}

func (p *digestPart) grow() {
	old := p.cells
	p.cells = make([]digestCell, max(2*len(old), digestCellsMin))
	mask := p.mask()
	for _, cell := range old {
		if cell.number == noAnswer {
			continue
		}
		at := cell.hash & mask
		for p.cells[at].number != noAnswer {
			at = (at + 1) & mask
		}
		p.cells[at] = cell
	}
}
