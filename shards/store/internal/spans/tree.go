package spans

import (
	"bytes"
	"math/rand/v2"
	"sync/atomic"
)

// A node belongs to a copy-on-write treap: a search tree by Start, and a heap by a random priority.
type node struct {
	entry
	left, right *node
	priority    uint32
	owner       *byte
}

type entry struct {
	Span
	// credit is shared by the parts of a span that was split, in all clones. It is an estimate, so updates may be lost.
	credit *atomic.Int64
}

func (e *entry) size() int {
	const overhead = 120
	return overhead + len(e.Start) + len(e.End)
}

// seek returns the first node that ends after key, or at key if touching is set.
func (s *Set) seek(key []byte, touching bool) (found *node) {
	for n := s.root; n != nil; {
		if order := bytes.Compare(n.End, key); order > 0 || touching && order == 0 {
			found, n = n, n.left
		} else {
			n = n.right
		}
	}
	return found
}

// put adds an entry to a subtree, or replaces the one with the same start. It returns the new root, which the set owns.
func (s *Set) put(n *node, e *entry) *node {
	if n == nil {
		s.bytes += e.size()
		return &node{entry: *e, priority: rand.Uint32(), owner: s.mark()} //nolint:gosec // the priority only balances the tree
	}
	n = s.own(n)
	switch order := bytes.Compare(e.Start, n.Start); {
	case order < 0:
		child := s.put(n.left, e)
		if n.left = child; child.priority > n.priority {
			n.left, child.right = child.right, n
			return child
		}
	case order > 0:
		child := s.put(n.right, e)
		if n.right = child; child.priority > n.priority {
			n.right, child.left = child.left, n
			return child
		}
	default:
		s.bytes += e.size() - n.size()
		n.entry = *e
	}
	return n
}

// remove deletes an entry that exists in a subtree, and returns the new root.
func (s *Set) remove(n *node, start []byte) *node {
	order := bytes.Compare(start, n.Start)
	if order == 0 {
		s.bytes -= n.size()
		return s.join(n.left, n.right)
	}
	if n = s.own(n); order < 0 {
		n.left = s.remove(n.left, start)
	} else {
		n.right = s.remove(n.right, start)
	}
	return n
}

// join concatenates two subtrees.
func (s *Set) join(left, right *node) *node {
	switch {
	case left == nil:
		return right
	case right == nil:
		return left
	case left.priority > right.priority:
		left = s.own(left)
		left.right = s.join(left.right, right)
		return left
	default:
		right = s.own(right)
		right.left = s.join(left, right.left)
		return right
	}
}

// own returns a node that the set may modify, which is a copy if n is shared with a clone.
func (s *Set) own(n *node) *node {
	if n.owner == s.mark() {
		return n
	}
	owned := *n
	owned.owner = s.owner
	return &owned
}

func (s *Set) mark() *byte {
	if s.owner == nil {
		s.owner = new(byte)
	}
	return s.owner
}

func (n *node) appendEntries(list []entry) []entry {
	if n == nil {
		return list
	}
	return n.right.appendEntries(append(n.left.appendEntries(list), n.entry))
}
