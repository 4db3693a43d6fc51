package raftlog

import (
	"slices"
	"sort"

	"github.com/lni/dragonboat/v4/raftio"
)

// A termStart records the index of the first entry of a term in a replica's log. A term of 0 means that the terms of the entries
// from this index on are unknown.
type termStart struct{ index, term uint64 }

// Term returns the term of an entry in logs that Factory created, or 0 if it is unknown. It reads no file, so it also works for
// an entry that was damaged after the log was opened.
func Term(db raftio.ILogDB, shard, replica, index uint64) uint64 {
	all, ok := db.(logs)
	if !ok {
		return 0
	}
	s := all.of(shard)
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, start := range slices.Backward(s.terms[replicaID{shard, replica}]) {
		if start.index <= index {
			return start.term
		}
	}
	return 0
}

// loadTerms finds the terms of the entries after a replica's snapshot. Terms never decrease, so it can use a binary search, and
// reads only a few entries.
func (s *store) loadTerms(id replicaID, r *replica) {
	readable := true
	termAt := func(index uint64) uint64 {
		entries, _, _ := s.entries(nil, 0, id, index, index+1, 0)
		if readable = readable && len(entries) > 0; !readable {
			return 0
		}
		return entries[0].Term
	}
	for index := max(r.first, r.snapshotIndex+1); index < r.end(); {
		term := termAt(index)
		s.noteTerm(id, index, term)
		index += uint64(sort.Search(int(r.end()-index), func(i int) bool { return termAt(index+uint64(i)) != term }))
	}
}

// noteTerm records the term of a replica's new last entry. The caller must hold s.writing.
func (s *store) noteTerm(id replicaID, index, term uint64) {
	starts := s.terms[id]
	if n := len(starts); n > 0 && starts[n-1].term == term && starts[n-1].index <= index {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	starts = slices.DeleteFunc(starts, func(start termStart) bool { return start.index >= index })
	for len(starts) > 1 && starts[1].index <= s.index.of(id).first {
		starts = starts[1:]
	}
	s.terms[id] = append(starts, termStart{index, term})
}
