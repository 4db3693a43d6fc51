package mvcc

import (
	"slices"
	"sync"
)

// scratch is the memory in which a request collects its writes. A Writer does not retain what it is given, so the next request
// can reuse the memory while it is still in the CPU's cache. A rejected transaction leaves its scratch to the garbage collector.
type scratch struct {
	versions []byte
	writes   []write
	sorted   []int
}

const (
	// scratchBytesMax limits the buffer of encoded versions. Versions that do not fit are allocated separately.
	scratchBytesMax = 256 << 10
	// scratchWritesMax is the largest list of writes that is reused.
	scratchWritesMax = 1024
)

var scratches sync.Pool //nolint:gochecknoglobals // it holds only unused memory

func takeScratch() *scratch {
	if s, ok := scratches.Get().(*scratch); ok {
		return s
	}
	return new(scratch)
}

// encode returns the stored form of a version, which is valid until release.
func (s *scratch) encode(v Version) []byte {
	start := len(s.versions)
	if start+v.encodedBytesMax() > scratchBytesMax {
		return appendVersion(make([]byte, 0, v.encodedBytesMax()), v)
	}
	s.versions = appendVersion(s.versions, v)
	return slices.Clip(s.versions[start:])
}

func (s *scratch) release() {
	if cap(s.writes) > scratchWritesMax {
		return
	}
	clear(s.writes)
	s.versions, s.writes, s.sorted = s.versions[:0], s.writes[:0], s.sorted[:0]
	scratches.Put(s)
}
