package workgroup

import (
	"cmp"
	"slices"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// A group is a transaction's view of a work group. After changing its workers, call settle to rebalance and store it.
type group struct {
	tx   procedure.Tx
	name string
	*internalv1.WorkGroupState
	// turned holds the numbers of the workers whose assignments have changed.
	turned map[uint32]bool
}

// open reads a work group for a transaction, and removes its expired workers. It returns nil if the group does not exist.
func open(tx procedure.Tx, name string) *group {
	state := readState(tx, name)
	if state == nil {
		return nil
	}
	g := newGroup(tx, name, state)
	g.removeExpired()
	return g
}

func newGroup(tx procedure.Tx, name string, state *internalv1.WorkGroupState) *group {
	return &group{tx: tx, name: name, WorkGroupState: state, turned: make(map[uint32]bool)}
}

// worker returns the worker with the given number, or nil.
func (g *group) worker(number uint32) *internalv1.WorkGroupWorker {
	at, ok := slices.BinarySearchFunc(g.GetWorkers(), number, func(w *internalv1.WorkGroupWorker, number uint32) int {
		return cmp.Compare(w.GetNumber(), number)
	})
	if !ok {
		return nil
	}
	return g.GetWorkers()[at]
}

// withToken returns the worker with the given token, or nil. It also reports whether the token belongs to the worker's
// successor, which is a process that waits to take over the worker's name.
func withToken(state *internalv1.WorkGroupState, token uint64) (w *internalv1.WorkGroupWorker, next bool) {
	for _, w := range state.GetWorkers() {
		if token != 0 && (w.GetToken() == token || w.GetNextToken() == token) {
			return w, w.GetToken() != token
		}
	}
	return nil, false
}

// steady reports whether a worker is present and not being replaced. Only such workers take part in rebalancing.
func steady(w *internalv1.WorkGroupWorker) bool { return w.GetToken() != 0 && w.GetNextToken() == 0 }

// own assigns a partition to a worker, and issues a new fencing token for it. If the worker is absent, the token is not issued
// until the worker returns.
func (g *group) own(partition int, w *internalv1.WorkGroupWorker) {
	g.Owners[partition], g.Asked[partition] = w.GetNumber(), false
	if w.GetToken() == 0 {
		return
	}
	g.turned[w.GetNumber()] = true
	g.Tokens[partition] = g.tx.NextToken()
	procedure.WriteRow(g.tx, partitionKey(g.name, uint32(partition)), &internalv1.WorkGroupPartition{Token: g.GetTokens()[partition]})
}

// take invalidates a partition's fencing token. The partition stays reserved for its owner.
func (g *group) take(partition int) {
	if g.GetTokens()[partition] == 0 {
		return
	}
	g.turned[g.GetOwners()[partition]] = true
	g.Tokens[partition], g.Asked[partition] = 0, false
	g.tx.DeleteRow(partitionKey(g.name, uint32(partition)))
}

// takeAll invalidates the tokens of all of a worker's partitions. They stay reserved for the worker unless free is true.
func (g *group) takeAll(w *internalv1.WorkGroupWorker, free bool) {
	for p, owner := range g.GetOwners() {
		if owner != w.GetNumber() {
			continue
		}
		g.take(p)
		if free {
			g.Owners[p] = 0
		}
	}
}

// ask asks a worker to release a partition.
func (g *group) ask(partition int) {
	if !g.GetAsked()[partition] && g.GetTokens()[partition] != 0 {
		g.Asked[partition] = true
		g.turned[g.GetOwners()[partition]] = true
	}
}

// remove deletes a worker that owns no partitions.
func (g *group) remove(w *internalv1.WorkGroupWorker) {
	g.Workers = slices.DeleteFunc(g.GetWorkers(), func(other *internalv1.WorkGroupWorker) bool { return other == w })
}

// settle must be called after a group's workers have changed. It rebalances the partitions, signals the affected workers and
// stores the group.
func (g *group) settle() {
	g.resize()
	g.share()
	charge(g.tx, g.WorkGroupState)
	for _, w := range g.GetWorkers() {
		if !g.turned[w.GetNumber()] {
			continue
		}
		w.Version = g.tx.NextToken()
		if w.GetToken() != 0 {
			g.tx.Signal(workerName(g.name, w.GetToken()))
		}
	}
	procedure.WriteRow(g.tx, stateKey(g.name), g.WorkGroupState)
}

// resize adjusts the group to its configured number of partitions. It adds any missing partitions, and asks the owners of
// surplus partitions to release them. A surplus partition is dropped once it is released.
func (g *group) resize() {
	wanted := int(g.GetSettings().GetPartitions())
	for len(g.GetOwners()) < wanted {
		g.Owners, g.Tokens, g.Asked = append(g.GetOwners(), 0), append(g.GetTokens(), 0), append(g.GetAsked(), false)
	}
	for p := wanted; p < len(g.GetOwners()); p++ {
		if g.GetTokens()[p] == 0 {
			g.Owners[p] = 0
		}
		g.ask(p)
	}
	left := len(g.GetOwners())
	for left > wanted && g.GetOwners()[left-1] == 0 {
		left--
	}
	g.Owners, g.Tokens, g.Asked = g.GetOwners()[:left], g.GetTokens()[:left], g.GetAsked()[:left]
}

// A share is a worker's current and target number of partitions.
type share struct {
	worker *internalv1.WorkGroupWorker
	// has is the number of partitions that the worker owns, excluding those that it was asked to release. due is the number of
	// partitions that it should own.
	has, due int
	asked    bool
}

// share distributes the partitions evenly among the workers, and moves as few partitions as possible (W2, W3).
func (g *group) share() {
	var shares []*share
	byNumber := make(map[uint32]*share)
	for _, w := range g.GetWorkers() {
		if steady(w) {
			s := &share{worker: w}
			shares, byNumber[w.GetNumber()] = append(shares, s), s
		}
	}

	if len(shares) == 0 {
		return
	}
	wanted, all := int(g.GetSettings().GetPartitions()), 0
	for p, owner := range g.GetOwners()[:wanted] {
		s := byNumber[owner]
		if owner != 0 && s == nil { // the partition is reserved for an absent worker or for a successor
			continue
		}
		all++
		switch {
		case s == nil:
		case g.GetAsked()[p]:
			s.asked = true
		default:
			s.has++
		}
	}

	// If the partitions cannot be divided evenly, the extra partitions go to the workers that already have the most. This
	// minimizes the number of partitions that move.
	slices.SortStableFunc(shares, func(a, b *share) int { return cmp.Compare(b.has, a.has) })
	for i, s := range shares {
		s.due = all / len(shares)
		if i < all%len(shares) {
			s.due++
		}
	}

	for p := wanted - 1; p >= 0; p-- {
		if s := byNumber[g.GetOwners()[p]]; s != nil && s.has > s.due && !g.GetAsked()[p] {
			g.ask(p)
			s.has--
		}
	}

	// Assign free partitions round-robin, so that all workers can start. Workers that were asked to release partitions are served
	// last, because they may still get those partitions back once they have released them.
	var first, last []*share
	for _, s := range shares {
		switch {
		case s.has >= s.due:
		case s.asked:
			last = append(last, s)
		default:
			first = append(first, s)
		}
	}

	for p, owner := range g.GetOwners()[:wanted] {
		if owner != 0 {
			continue
		}
		line := &first
		if len(first) == 0 {
			line = &last
		}
		s := (*line)[0]
		g.own(p, s.worker)
		if *line = (*line)[1:]; s.has+1 < s.due {
			*line = append(*line, s)
		}
		s.has++
	}
}
