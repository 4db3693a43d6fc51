package watch

import "bytes"

// An index finds the watches that match a key. It uses a map for single-key watches and an interval tree for range watches. A
// lookup takes O(log n) steps, plus a few for each range that contains the key. Watches on the same range share an entry, so a
// thousand watches on one prefix are a single tree node.
//
// An index is not safe for concurrent use.
type index struct {
	keys   map[string]*group
	ranges *group // root of the tree
	next   uint64 // counter from which node priorities are derived
	size   int    // total number of watches
	// visits counts the tree nodes that find has visited. Only tests read it.
	visits int
}

// A group holds the watches on the same range [start, end). An empty end means no upper bound. Range groups are the nodes of a
// treap: a search tree ordered by start and end that is also a heap ordered by priority. The priorities are pseudorandom, so the
// expected depth is O(log n).
type group struct {
	start, end  []byte
	watches     []*watcher
	left, right *group
	priority    uint64
	// reach is the greatest range end in this node's subtree. An empty value means that a range in the subtree has no upper
	// bound.
	reach []byte
	// staged holds the matching events of the parcel that the feed's worker is processing.
	staged []*Event
}

// isKey reports whether [start, end) is a single key.
func isKey(start, end []byte) bool {
	return len(end) == len(start)+1 && end[len(start)] == 0 && bytes.HasPrefix(end, start)
}

func (x *index) add(w *watcher) {
	g := x.groupOf(w)
	w.group, w.place = g, len(g.watches)
	g.watches = append(g.watches, w)
	x.size++
}

func (x *index) groupOf(w *watcher) *group {
	if isKey(w.start, w.end) {
		g := x.keys[string(w.start)]
		if g == nil {
			if x.keys == nil {
				x.keys = make(map[string]*group)
			}
			g = &group{start: w.start, end: w.end}
			x.keys[string(w.start)] = g
		}
		return g
	}
	if g := x.ranges.lookup(w.start, w.end); g != nil {
		return g
	}
	x.next++
	g := &group{start: w.start, end: w.end, reach: w.end, priority: scramble(x.next)}
	x.ranges = x.ranges.insert(g)
	return g
}

// remove removes a watch from the index. It does nothing if the watch is not in the index.
func (x *index) remove(w *watcher) {
	g := w.group
	if g == nil {
		return
	}
	last := len(g.watches) - 1
	moved := g.watches[last]
	g.watches[w.place], moved.place = moved, w.place
	g.watches[last] = nil
	g.watches = g.watches[:last]
	w.group = nil
	x.size--
	switch {
	case last > 0:
	case isKey(g.start, g.end):
		delete(x.keys, string(g.start))
	default:
		x.ranges = x.ranges.remove(g.start, g.end)
	}
}

// find calls visit for each group whose range contains key. visit must not modify the index.
func (x *index) find(key []byte, visit func(*group)) {
	if g := x.keys[string(key)]; g != nil {
		visit(g)
	}
	x.visits += x.ranges.find(key, visit)
}

// all calls visit for each watch of the index.
func (x *index) all(visit func(*watcher)) {
	for _, g := range x.keys {
		for _, w := range g.watches {
			visit(w)
		}
	}
	x.ranges.all(visit)
}

func (g *group) all(visit func(*watcher)) {
	if g == nil {
		return
	}
	g.left.all(visit)
	for _, w := range g.watches {
		visit(w)
	}
	g.right.all(visit)
}

// find visits the matching groups in the subtree, and returns the number of nodes that it examined. It skips any subtree whose
// ranges all end at or before key.
func (g *group) find(key []byte, visit func(*group)) (visits int) {
	for g != nil {
		visits++
		if !endsAfter(g.reach, key) {
			return visits
		}
		visits += g.left.find(key, visit)
		if bytes.Compare(g.start, key) > 0 {
			return visits // all ranges in the right subtree also start after key
		}
		if endsAfter(g.end, key) {
			visit(g)
		}
		g = g.right
	}
	return visits
}

func (g *group) lookup(start, end []byte) *group {
	for g != nil {
		switch order := g.compare(start, end); {
		case order < 0:
			g = g.left
		case order > 0:
			g = g.right
		default:
			return g
		}
	}
	return nil
}

// insert adds a node that is not in the tree, and returns the new root.
func (g *group) insert(added *group) *group {
	switch {
	case g == nil:
		return added
	case added.priority > g.priority:
		added.left, added.right = g.split(added.start, added.end)
		added.update()
		return added
	case g.compare(added.start, added.end) < 0:
		g.left = g.left.insert(added)
	default:
		g.right = g.right.insert(added)
	}
	g.update()
	return g
}

// remove removes a node, which must be in the tree, and returns the new root.
func (g *group) remove(start, end []byte) *group {
	switch order := g.compare(start, end); {
	case order < 0:
		g.left = g.left.remove(start, end)
	case order > 0:
		g.right = g.right.remove(start, end)
	default:
		return merge(g.left, g.right)
	}
	g.update()
	return g
}

// split divides a tree into the nodes that sort before the given range and those that sort after it.
func (g *group) split(start, end []byte) (before, after *group) {
	if g == nil {
		return nil, nil
	}
	if g.compare(start, end) < 0 {
		before, g.left = g.left.split(start, end)
		g.update()
		return before, g
	}
	g.right, after = g.right.split(start, end)
	g.update()
	return g, after
}

// merge joins two trees; all nodes of the first come before those of the second.
func merge(before, after *group) *group {
	switch {
	case before == nil:
		return after
	case after == nil:
		return before
	case before.priority > after.priority:
		before.right = merge(before.right, after)
		before.update()
		return before
	default:
		after.left = merge(before, after.left)
		after.update()
		return after
	}
}

// update recomputes the node's reach field from its own range and from its children.
func (g *group) update() {
	g.reach = g.end
	for _, child := range []*group{g.left, g.right} {
		if child != nil && len(g.reach) > 0 && (len(child.reach) == 0 || bytes.Compare(child.reach, g.reach) > 0) {
			g.reach = child.reach
		}
	}
}

// compare compares the range [start, end) with the node's range. Ranges are ordered by their start, and then by their end.
func (g *group) compare(start, end []byte) int {
	if order := bytes.Compare(start, g.start); order != 0 {
		return order
	}
	return bytes.Compare(end, g.end)
}

func endsAfter(end, key []byte) bool { return len(end) == 0 || bytes.Compare(end, key) > 0 }

// scramble maps a counter to a deterministic pseudorandom number, using the splitmix64 finalizer.
func scramble(n uint64) uint64 {
	n *= 0x9e3779b97f4a7c15
	n = (n ^ n>>30) * 0xbf58476d1ce4e5b9
	n = (n ^ n>>27) * 0x94d049bb133111eb
	return n ^ n>>31
}
