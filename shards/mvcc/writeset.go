package mvcc

import (
	"bytes"
	"slices"
	"sort"
)

// write is one key's new version.
type write struct {
	key                []byte
	stored             []byte // the encoded version
	leaseFrom, leaseTo int64
}

// writeSet overlays the pending writes of a transaction on the storage. Reads see them as if they were already stored at the
// transaction's revision.
//
// Invariant: it contains no key twice. CheckTxn rejects a path that puts a key twice, or both puts and deletes it. Transaction
// enforces the same rule for individual calls. Deleting a key a second time finds nothing to delete.
type writeSet struct {
	base     Writer
	revision Revision
	// writes is in execution order, which determines the order of the revision's events.
	writes []write
	// sorted holds indexes into writes, sorted by key. It covers only the writes that existed at the last read.
	sorted  []int
	cleared clearedRanges
	// scratch is nil until the first put.
	scratch *scratch
}

// memory returns the set's reusable memory.
func (s *writeSet) memory() *scratch {
	if s.scratch == nil {
		s.scratch = takeScratch()
		s.writes, s.sorted = append(s.scratch.writes, s.writes...), append(s.scratch.sorted, s.sorted...)
	}
	return s.scratch
}

// release empties the set after its writes were stored.
func (s *writeSet) release() {
	if s.scratch != nil {
		s.scratch.writes, s.scratch.sorted = s.writes, s.sorted
		s.scratch.release()
	}
	s.writes, s.sorted, s.cleared, s.scratch = nil, nil, nil, nil
}

func (s *writeSet) add(writes ...write) { s.writes = append(s.writes, writes...) }

// adopt is like add, but the caller gives up the slice, which saves copying a large deletion.
func (s *writeSet) adopt(writes []write) {
	if s.writes == nil {
		s.writes = writes
	} else {
		s.add(writes...)
	}
}

// has reports whether the set contains a write to key.
func (s *writeSet) has(key []byte) bool {
	if len(s.writes) == 0 {
		return false
	}
	_, ok := s.find(key)
	return ok
}

// Version implements versionReader.
func (s *writeSet) Version(key []byte, at Revision) (Revision, []byte, bool, error) {
	if at >= s.revision {
		if i, ok := s.find(key); ok {
			return s.revision, s.at(i).stored, true, nil
		}
	}
	return s.base.Version(key, at)
}

// Head implements headReader.
func (s *writeSet) Head(key []byte) (Head, error) {
	if len(s.writes) > 0 {
		if i, ok := s.find(key); ok {
			return HeadOf(s.revision, s.at(i).stored)
		}
	}
	return s.base.Head(key)
}

// versions is like Reader.LiveVersions.
func (s *writeSet) versions(start, end []byte, at Revision, descending bool) VersionIterator {
	stored := s.base.LiveVersions(start, end, at, descending)
	if at < s.revision || len(s.writes) == 0 {
		return stored
	}
	low, _ := s.find(start)
	high := len(s.sorted)
	if len(end) > 0 {
		high, _ = s.find(end)
	}
	return newOverlaidIterator(s, s.sorted[low:max(low, high)], stored, descending)
}

// at returns the i-th write in key order.
func (s *writeSet) at(i int) *write { return &s.writes[s.sorted[i]] }

// find searches for a key among the writes. It returns the position in s.sorted at which the key is or would be inserted, and
// whether the key was found.
func (s *writeSet) find(key []byte) (int, bool) {
	s.sort()
	return sort.Find(len(s.sorted), func(i int) int { return bytes.Compare(key, s.at(i).key) })
}

// sort adds the writes since its last call to s.sorted. A transaction may read between any two writes, so sort is called often.
// It therefore sorts only the new writes, and merges them with the writes that are already sorted.
func (s *writeSet) sort() {
	old := s.sorted
	switch len(s.writes) - len(old) {
	case 0:
		return
	case 1: // the common case, because each put first looks up its key
		last := len(old)
		key := s.writes[last].key
		at, _ := sort.Find(last, func(i int) int { return bytes.Compare(key, s.at(i).key) })
		s.sorted = slices.Insert(old, at, last)
		return
	}

	fresh := make([]int, 0, len(s.writes)-len(old))
	for i := len(old); i < len(s.writes); i++ {
		fresh = append(fresh, i)
	}
	less := func(i, j int) int { return bytes.Compare(s.writes[i].key, s.writes[j].key) }
	slices.SortFunc(fresh, less)
	s.sorted = make([]int, 0, len(s.writes))
	for len(old) > 0 && len(fresh) > 0 {
		if less(old[0], fresh[0]) < 0 {
			s.sorted, old = append(s.sorted, old[0]), old[1:]
		} else {
			s.sorted, fresh = append(s.sorted, fresh[0]), fresh[1:]
		}
	}
	s.sorted = append(append(s.sorted, old...), fresh...)
}

// overlaidIterator merges a transaction's pending writes with the stored versions. If a key has both, the write wins.
type overlaidIterator struct {
	set        *writeSet
	pending    []int // the indexes of the remaining writes in ascending key order, including the current one
	stored     VersionIterator
	storedOK   bool // whether stored is positioned on a version
	descending bool

	// onWrite and onStored indicate which sources have the current key. Both can be set.
	onWrite, onStored bool
}

func newOverlaidIterator(set *writeSet, pending []int, stored VersionIterator, descending bool) *overlaidIterator {
	it := &overlaidIterator{set: set, pending: pending, stored: stored, descending: descending}
	it.onStored = true // makes the first call of Next advance the stored iterator to its first version
	return it
}

// Next implements VersionIterator.
func (it *overlaidIterator) Next() bool {
	if it.onWrite && it.descending {
		it.pending = it.pending[:len(it.pending)-1]
	} else if it.onWrite {
		it.pending = it.pending[1:]
	}
	if it.onStored {
		it.storedOK = it.stored.Next()
	}
	it.onWrite, it.onStored = len(it.pending) > 0, it.storedOK
	if it.onWrite && it.onStored {
		order := bytes.Compare(it.write().key, it.stored.Key())
		if it.descending {
			order = -order
		}
		it.onWrite, it.onStored = order <= 0, order >= 0
	}
	return it.onWrite || it.onStored
}

func (it *overlaidIterator) write() *write {
	if it.descending {
		return &it.set.writes[it.pending[len(it.pending)-1]]
	}
	return &it.set.writes[it.pending[0]]
}

// Key implements VersionIterator.
func (it *overlaidIterator) Key() []byte {
	if it.onWrite {
		return it.write().key
	}
	return it.stored.Key()
}

// Revision implements VersionIterator.
func (it *overlaidIterator) Revision() Revision {
	if it.onWrite {
		return it.set.revision
	}
	return it.stored.Revision()
}

// Value implements VersionIterator.
func (it *overlaidIterator) Value() ([]byte, error) {
	if it.onWrite {
		return it.write().stored, nil
	}
	return it.stored.Value()
}

// Head implements VersionIterator.
func (it *overlaidIterator) Head(need Detail) (Head, error) {
	if it.onWrite {
		return HeadOf(it.set.revision, it.write().stored)
	}
	return it.stored.Head(need)
}

// StoredBytes implements VersionIterator.
func (it *overlaidIterator) StoredBytes() int {
	if it.onWrite {
		return len(it.write().stored)
	}
	return it.stored.StoredBytes()
}

// Close implements VersionIterator.
func (it *overlaidIterator) Close() error { return it.stored.Close() }
