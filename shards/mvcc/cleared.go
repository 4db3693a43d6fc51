package mvcc

import (
	"bytes"
	"slices"
)

// keyRange is the range [start, end). An empty end means no upper bound.
type keyRange struct{ start, end []byte }

// clearedRanges lists the ranges in which a transaction has deleted all keys, so that its later scans skip them. They are sorted
// by their starts, and may overlap.
type clearedRanges []keyRange

func (c *clearedRanges) add(start, end []byte) {
	at, _ := slices.BinarySearchFunc(*c, start, func(r keyRange, key []byte) int { return bytes.Compare(r.start, key) })
	*c = slices.Insert(*c, at, keyRange{bytes.Clone(start), bytes.Clone(end)})
}

// written forgets the ranges that contain a key.
func (c *clearedRanges) written(key []byte) {
	if len(*c) > 0 {
		*c = slices.DeleteFunc(*c, func(r keyRange) bool { return within(key, r.start, r.end) })
	}
}

// outside returns the parts of [start, end) that were not cleared, in order.
func (c *clearedRanges) outside(start, end []byte) (parts []keyRange) {
	for _, r := range *c {
		if !within(r.start, nil, end) {
			break
		}
		if bytes.Compare(start, r.start) < 0 {
			parts = append(parts, keyRange{start, r.start})
		}
		if len(r.end) == 0 || !within(r.end, nil, end) {
			return parts
		}
		if bytes.Compare(start, r.end) < 0 {
			start = r.end
		}
	}
	return append(parts, keyRange{start, end})
}
