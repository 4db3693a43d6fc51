// Package spans implements a set of key ranges that are known to contain no live rows, so that scans can seek past them.
//
// Keys are ordered bytewise. A set is a cache: it may forget any span, but never covers a key that is live.
package spans

import (
	"bytes"
	"cmp"
	"slices"
	"sync/atomic"
)

// A span earns a credit for each iterator step that it saves, and pays for each write that splits it. Without credit, it is
// dropped instead of split. Refilling a range therefore creates few spans, and the writes pay for learning a dropped span again.
const (
	splitCredit = 16
	creditMax   = 4096 * splitCredit
)

// A Span is the key range [Start, End). Its slices must not be modified.
type Span struct {
	Start, End []byte
	// Revision is at least that of the newest deletion in the range. A read at an earlier revision must ignore the span.
	Revision uint64
}

// A Set holds spans that neither overlap nor touch. The zero value is empty. Use Clone to copy it.
type Set struct {
	root  *node
	bytes int
	// owner marks the nodes that were created since the last Clone, which the set can modify in place.
	owner *byte
}

// Clone returns an independent copy in constant time. A copy that is never modified is safe for concurrent use.
func (s *Set) Clone() Set {
	if s.owner != nil {
		s.owner = nil
	}
	return *s
}

// Same reports whether one set is a clone of the other, and neither has changed since.
func (s *Set) Same(other *Set) bool { return s.root == other.root }

// Bytes estimates the set's memory use.
func (s *Set) Bytes() int { return s.bytes }

// After returns the first span that ends after key, or nil. The result is valid until the set changes.
func (s *Set) After(key []byte) *Span {
	if n := s.seek(key, false); n != nil {
		return &n.Span
	}
	return nil
}

// Before returns the last span that starts before key, or nil. The result is valid until the set changes.
func (s *Set) Before(key []byte) (found *Span) {
	for n := s.root; n != nil; {
		if bytes.Compare(n.Start, key) < 0 {
			found, n = &n.Span, n.right
		} else {
			n = n.left
		}
	}
	return found
}

// Add adds a span that took the given number of steps to scan, and merges it with those that it overlaps or touches.
func (s *Set) Add(span Span, steps int) {
	merged := entry{Span: span}
	for n := s.seek(span.Start, true); n != nil && bytes.Compare(n.Start, span.End) <= 0; n = s.seek(span.Start, true) {
		if bytes.Compare(n.Start, merged.Start) < 0 {
			merged.Start = n.Start
		}
		if bytes.Compare(n.End, merged.End) > 0 {
			merged.End = n.End
		}
		merged.Revision = max(merged.Revision, n.Revision)
		if merged.credit != nil {
			steps += splitCredit // a split is undone
		}
		if merged.credit == nil || n.credit.Load() > merged.credit.Load() {
			merged.credit = n.credit
		}
		s.root = s.remove(s.root, n.Start)
	}
	if merged.credit == nil {
		merged.credit = new(atomic.Int64)
	}
	merged.credit.Store(min(merged.credit.Load()+int64(steps), creditMax))
	s.root = s.put(s.root, &merged)
}

// AddAll adds the spans of another set.
func (s *Set) AddAll(other *Set) {
	for _, e := range other.root.appendEntries(nil) {
		s.Add(e.Span, int(e.credit.Load()))
	}
}

// Written records that a key is live. It does not retain key.
func (s *Set) Written(key []byte) {
	n := s.seek(key, false)
	if n == nil || bytes.Compare(n.Start, key) > 0 {
		return
	}
	if n.credit.Load() < splitCredit {
		s.root = s.remove(s.root, n.Start)
		return
	}
	left, right := n.entry, n.entry
	right.Start = Successor(key)
	left.End = right.Start[:len(key):len(key)]
	hasLeft, hasRight := !bytes.Equal(left.Start, left.End), !bytes.Equal(right.Start, right.End)
	if hasLeft {
		s.root = s.put(s.root, &left)
	} else {
		s.root = s.remove(s.root, left.Start)
	}
	if hasRight {
		s.root = s.put(s.root, &right)
	}
	if hasLeft && hasRight {
		left.credit.Add(-splitCredit)
	}
}

// Deleted records that a key is no longer live, if the key touches a span, and reports whether it does. It does not retain key.
func (s *Set) Deleted(key []byte, revision uint64) bool {
	n := s.seek(key, true)
	if n == nil || bytes.Compare(bytes.TrimSuffix(n.Start, []byte{0}), key) > 0 {
		return false
	}
	end := Successor(key)
	s.Add(Span{Start: end[:len(key):len(key)], End: end, Revision: revision}, 1)
	return true
}

// Forget removes the spans that overlap [start, end).
func (s *Set) Forget(start, end []byte) {
	for n := s.seek(start, false); n != nil && bytes.Compare(n.Start, end) < 0; n = s.seek(start, false) {
		s.root = s.remove(s.root, n.Start)
	}
}

// Trim shrinks a set that exceeds bytesMax to three quarters of that size. Spans are grouped by their first groupBytes bytes.
// The largest groups lose their least useful spans, so one group cannot displace a smaller one.
func (s *Set) Trim(bytesMax, groupBytes int) {
	if s.bytes <= bytesMax {
		return
	}
	entries := s.root.appendEntries(nil)
	sharers := make(map[*atomic.Int64]int64)
	for _, e := range entries {
		sharers[e.credit]++
	}
	type candidate struct {
		*entry
		worth int64
		rank  int // the size of this span and the more useful ones in its group
	}
	list := make([]candidate, len(entries))
	for i := range entries {
		e := &entries[i]
		list[i] = candidate{entry: e, worth: e.credit.Load() / sharers[e.credit]}
	}
	slices.SortFunc(list, func(a, b candidate) int { return cmp.Compare(b.worth, a.worth) })
	used := make(map[string]int)
	for i, c := range list {
		group := string(c.Start[:groupBytes])
		used[group] += c.size()
		list[i].rank = used[group]
	}
	slices.SortFunc(list, func(a, b candidate) int { return cmp.Or(cmp.Compare(b.rank, a.rank), cmp.Compare(a.worth, b.worth)) })
	for ; s.bytes > bytesMax/4*3; list = list[1:] {
		s.root = s.remove(s.root, list[0].Start)
	}
	// Age the other spans of the groups that were trimmed. Otherwise, spans that are no longer used could displace new ones forever.
	for _, c := range list {
		if used[string(c.Start[:groupBytes])] > list[0].rank && sharers[c.credit] > 0 {
			c.credit.Store(c.credit.Load() / 2)
			delete(sharers, c.credit)
		}
	}
}

// Successor returns the smallest key after key, in a new slice.
func Successor(key []byte) []byte {
	next := make([]byte, len(key)+1)
	copy(next, key)
	return next
}
