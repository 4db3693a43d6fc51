package plan

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// The namespaces of a shard share its log, its write queue and its leader, so a busy namespace delays the others. Moving replicas
// to other nodes does not help with that, but moving a namespace to another shard does. These invariants always hold:
//
//	H1: a namespace leaves only a shard that was hot in each of the last reliefChecks checks, for a shard that was hot in none.
//	H2: a namespace stays where it is for MoveCooldown after any move, even one that was aborted.
//	H3: a move lowers the higher load of its two shards (see spreads), leaves a dominant namespace with far fewer neighbors
//	    (see isolates), or takes a neighbor of a dominant namespace that is too large to move to a shard that stays cool (see
//	    evacuates). A hot spot is never merely shifted.
//	H4: the target has all its voters, on healthy nodes that have capacity for the namespace.
//
// A dominant namespace, which causes more than half of a shard's load, moves only if the target stays cool, or is quiet and has at
// most a quarter as many other namespaces. Otherwise, its busy neighbors move. If it is too large to move, its idle neighbors move
// too, unless it has more than neighborsMax.
//
// The invariants apply to quiet neighbors too, as do reliefMovesMax and movedBytesMax. The work per check and hot shard is bounded: the
// planner looks up only the busiest namespaces and listedMax others.

const (
	// ReliefInterval is the time between two calls of Reliever.Check.
	ReliefInterval = 30 * time.Second
	// MoveCooldown is how long a namespace is not moved automatically after it has moved, or has failed to.
	MoveCooldown = time.Hour
	// reliefChecks is the number of checks that a decision is based on. They span twice the averaging window of the load reports,
	// so a burst does not cause a move, and the effect of one move is visible before the next is chosen.
	reliefChecks = 5
	// reliefMovesMax limits the namespace moves that are pending in the cluster.
	reliefMovesMax = 8
	// movedBytesMax is the size of the largest namespace that is moved automatically. Copying more would add load to a hot shard
	// for a long time.
	movedBytesMax = 4 << 30
	// assumedWriteBytes is the least assumed size of a revision if the load reports show no writes to its namespace.
	assumedWriteBytes = 1 << 10
	// assumedCompression is how many times larger than its whole shard on disk a namespace's history is believed to be at most.
	assumedCompression = 4
	// neighborsMax is the largest number of neighbors that are moved away from a namespace. At reliefMovesMax moves per
	// reliefChecks checks, that takes five hours or more. Beyond it, an operator must move the one large namespace instead.
	neighborsMax = 1000
	// listedMax limits the namespaces of a shard that one check lists. It exceeds reliefMovesMax, because some cannot move.
	listedMax = 2 * reliefMovesMax
	// isolationGain is the factor by which a move must reduce the number of a dominant namespace's neighbors.
	isolationGain = 4
)

// These loads are fractions of Policy.HotShard.
const (
	// coolShard is the load to which a hot shard is relieved. The margin keeps it from becoming hot again at once.
	coolShard = 0.8
	// reliefGain is how far the target's new load must stay below the source's old load.
	reliefGain = 0.25
	// quietShard is a load that is too small to matter when a target is chosen for a dominant namespace.
	quietShard = 0.125
	// leastShare is the smallest load that is worth a move to reduce the load of a shard.
	leastShare = 0.025
)

// Tenancy describes the namespaces of a cluster. It complements a View, which knows only replicas.
type Tenancy struct {
	// Shards are the data shards that are not being removed, by ID.
	Shards map[uint64]DataShard
	// Moves is the number of namespace moves in progress.
	Moves int
	// Blocked explains why no namespace may be moved automatically. It is empty if they may.
	Blocked string
	// Namespace looks up a namespace, and reports whether that succeeded. It is called only for namespaces of hot shards.
	Namespace func(id uint64) (NamespaceInfo, bool)
	// List returns up to limit namespaces of a shard, and may return fewer to bound its work. Successive checks must get different
	// namespaces until all have been listed, so that those that cannot move do not hide the others. It is called at most once per
	// check and shard. If it is nil, only the namespaces in the load reports move.
	List func(shard uint64, limit int) []uint64
}

// DataShard describes the namespaces of a shard.
type DataShard struct {
	// Namespaces is their number.
	Namespaces uint64
	// Moving is set while a namespace moves to or from the shard.
	Moving bool
	// Degraded is set if the shard has no leader, or a replica has halted, lags or does not report its load.
	Degraded bool
}

// NamespaceInfo describes a namespace that might be moved.
type NamespaceInfo struct {
	// Name is TENANT/NAMESPACE.
	Name string
	// Shard is the shard that serves the namespace.
	Shard uint64
	// Bytes is the size of its current data, and Revisions is the length of its history. A move copies both.
	Bytes, Revisions uint64
	// Keys is the number of rows that Bytes counts.
	Keys uint64
	// MovedAt is when its last move was completed or aborted. It is zero if there was none.
	MovedAt time.Time
	// Occupied is set while a backup or a move is using the namespace.
	Occupied bool
}

// Relief is a proposed move of a namespace to another shard.
type Relief struct {
	Namespace, From, To uint64
	Reason              string
}

// A Reliever decides which namespaces leave hot shards. It remembers the recent load of each shard. A new Reliever, such as that
// of a new placement leader, observes for reliefChecks checks before it moves anything.
type Reliever struct {
	recent map[uint64][]float64 // by shard, oldest first
}

// Check records the shards' load, and returns the moves to start. It also returns the shards that should get no new namespaces,
// because they are hot or are about to be. Call it once per ReliefInterval.
func (r *Reliever) Check(v View, p Policy, t Tenancy) (moves []Relief, hot []uint64) {
	s := newSurvey(v, p, t)
	recent := make(map[uint64][]float64, len(s.shards))
	var sources, targets []*heat
	for _, h := range s.shards {
		if h.Moving { // its load is about to change, and includes the copying
			continue
		}
		loads := r.recent[h.id]
		loads = append(loads[max(len(loads)+1-reliefChecks, 0):], h.load)
		recent[h.id] = loads
		switch {
		case len(loads) < reliefChecks:
		case slices.Min(loads) >= s.hot:
			sources, hot = append(sources, h), append(hot, h.id)
		case slices.Max(loads) < s.hot:
			h.load = slices.Max(loads) // a shard with fluctuating load must not be chosen at a quiet moment
			targets = append(targets, h)
		}
	}
	r.recent = recent
	if t.Blocked != "" {
		return nil, nil
	}

	moves = s.relieve(sources, targets, reliefMovesMax-t.Moves)
	for _, m := range moves {
		// A move can be over before the next check.
		delete(recent, m.From)
		delete(recent, m.To)
	}
	for _, h := range targets {
		if h.load >= s.hot {
			hot = append(hot, h.id)
		}
	}
	return moves, hot
}

// survey is the working state of one search for moves.
type survey struct {
	*board
	tenancy Tenancy
	hot     float64
	shards  []*heat // hottest first
	// obstacle explains why a shard cannot take a namespace of the given size from another shard, or returns "" if it can.
	obstacle func(from, to *heat, bytes uint64) string
	looked   map[uint64]*NamespaceInfo // the namespaces that were looked up; nil if that failed
}

// heat is a data shard and its load, including the effects of the moves planned so far.
type heat struct {
	DataShard
	id     uint64
	group  *group
	load   float64
	shares []share
	listed bool // whether shares includes the result of Tenancy.List
}

func newSurvey(v View, p Policy, t Tenancy) *survey {
	s := &survey{board: &board{}, tenancy: t, looked: make(map[uint64]*NamespaceInfo)}
	s.look(v, p)
	s.hot, s.obstacle = s.policy.HotShard, s.unfit
	for i := range s.groups {
		g := &s.groups[i]
		if shard, ok := t.Shards[g.shard]; ok {
			s.shards = append(s.shards, &heat{DataShard: shard, id: g.shard, group: g, load: g.load.Utilization(), shares: g.load.shares()})
		}
	}
	slices.SortFunc(s.shards, func(a, b *heat) int { return cmp.Or(cmp.Compare(b.load, a.load), cmp.Compare(a.id, b.id)) })
	return s
}

// split separates the shards that are hot at the moment from the others.
func (s *survey) split() (hot, others []*heat) {
	n := 0
	for n < len(s.shards) && s.shards[n].load >= s.hot {
		n++
	}
	return s.shards[:n], s.shards[n:]
}

// relieve plans a limited number of moves from the sources to the targets. Dominant namespaces choose first, so that other moves
// do not use up the empty shards. Quiet neighbors come last, because moving them does not reduce the load.
func (s *survey) relieve(sources, targets []*heat, limit int) (moves []Relief) {
	for _, helps := range []rule{s.isolates, s.spreads} {
		for _, from := range sources {
			for len(moves) < limit && from.load >= coolShard*s.hot {
				ns, to := s.find(from, targets, helps)
				if to == nil {
					break
				}
				before := from.group.load.Utilization()
				moves = append(moves, Relief{ns.namespace, from.id, to.id, fmt.Sprintf(
					"shard %d is hot at %s load, and the namespace causes %s of that", from.id, percent(before), percent(ns.load/before))})
				s.shift(ns, from, to)
			}
		}
	}
	for _, from := range sources {
		for len(moves) < limit {
			ns, to := s.findNeighbor(from, targets)
			if to == nil {
				break
			}
			moves = append(moves, Relief{ns.namespace, from.id, to.id, fmt.Sprintf(
				"shard %d is hot at %s load, and its busiest namespace is too large to move", from.id, percent(from.group.load.Utilization()))})
			s.shift(ns, from, to)
		}
	}
	return moves
}

// shift accounts for a planned move.
func (s *survey) shift(ns share, from, to *heat) {
	from.shares = slices.DeleteFunc(from.shares, func(other share) bool { return other == ns })
	from.load, to.load = from.load-ns.load, to.load+ns.load
	from.Namespaces, to.Namespaces = max(from.Namespaces, 1)-1, to.Namespaces+1
	for _, m := range to.group.members {
		m.node.arriving += s.sizeOf(ns)
	}
}

// find returns the busiest namespace of a shard whose move helps and is possible, and the best target for it. The target is nil
// if there is no such namespace.
func (s *survey) find(from *heat, targets []*heat, helps rule) (share, *heat) {
	for _, ns := range from.shares {
		var best *heat
		for _, to := range targets {
			if to.load >= s.hot || !helps(ns, from, to) || best != nil && s.compareTargets(ns, from, to, best) >= 0 {
				continue
			}
			if s.pinned(ns, from) != "" {
				break
			}
			if s.obstacle(from, to, s.sizeOf(ns)) == "" {
				best = to
			}
		}
		if best != nil {
			return ns, best
		}
	}
	return share{}, nil
}

// findNeighbor is find for the neighbors of a dominant namespace that is too large to move. It lists the shard's namespaces only
// if none in the load report can move, and a target is available.
func (s *survey) findNeighbor(from *heat, targets []*heat) (share, *heat) {
	if from.load < s.hot || from.Namespaces <= 1 || from.Namespaces > neighborsMax+1 || !s.hasLargeDominant(from) {
		return share{}, nil
	}
	if ns, to := s.find(from, targets, s.evacuates); to != nil || from.listed || s.tenancy.List == nil {
		return ns, to
	}
	load := from.group.load.unreportedMax()
	if !slices.ContainsFunc(targets, func(to *heat) bool { return s.staysCool(to, load) && s.obstacle(from, to, 0) == "" }) {
		return share{}, nil
	}
	from.listed = true
	for _, id := range s.tenancy.List(from.id, listedMax) {
		if !slices.ContainsFunc(from.group.load.Busiest, func(ns NamespaceLoad) bool { return ns.ID == id }) {
			from.shares = append(from.shares, share{namespace: id, load: load})
		}
	}
	return s.find(from, targets, s.evacuates)
}

// hasLargeDominant reports whether a shard has a dominant namespace that is too large to move.
func (s *survey) hasLargeDominant(h *heat) bool {
	return len(h.shares) > 0 && h.isDominatedBy(h.shares[0]) && s.isTooLarge(h.shares[0], h)
}

// isTooLarge reports whether a namespace is still on a shard, and is too large to move.
func (s *survey) isTooLarge(ns share, on *heat) bool {
	info := s.lookUp(ns.namespace)
	return info != nil && info.Shard == on.id && s.sizeOf(ns) > movedBytesMax
}

// A rule reports whether moving a namespace between two shards is an improvement (H3).
type rule func(ns share, from, to *heat) bool

// isolates is the rule for a dominant namespace. It takes its load along, so the move only helps its neighbors. The target must
// have far fewer of them, and they must not be busier than those that it leaves.
func (s *survey) isolates(ns share, from, to *heat) bool {
	return s.isBusy(ns) && from.isDominatedBy(ns) && from.Namespaces > max(isolationGain*to.Namespaces, 1) &&
		to.load <= from.load-ns.load+quietShard*s.hot
}

// spreads is the rule that divides a shard's load. If the target would become hot, a dominant namespace stays, and the others
// leave instead.
func (s *survey) spreads(ns share, from, to *heat) bool {
	after := to.load + ns.load
	return s.isBusy(ns) && after <= from.load-reliefGain*s.hot && (after < s.hot || !from.isDominatedBy(ns))
}

// evacuates is the rule for the neighbors of a dominant namespace that is too large to move. The shard stays hot, so the move only
// helps the neighbor, however quiet it is.
func (s *survey) evacuates(ns share, from, to *heat) bool {
	return !from.isDominatedBy(ns) && s.staysCool(to, ns.load)
}

func (s *survey) staysCool(h *heat, added float64) bool { return h.load+added < coolShard*s.hot }

func (s *survey) isBusy(ns share) bool { return ns.load >= leastShare*s.hot }

func (h *heat) isDominatedBy(ns share) bool { return ns.load > h.load/2 }

// compareTargets orders two targets for a namespace, the better one first. A target that stays cool is best, and the cooler the
// better. Among targets that become hot, and for a dominant namespace, it is better to have few neighbors.
func (s *survey) compareTargets(ns share, from, a, b *heat) int {
	aHot, bHot := a.load+ns.load >= s.hot, b.load+ns.load >= s.hot
	byLoad, byNeighbors := cmp.Compare(a.load, b.load), cmp.Compare(a.Namespaces, b.Namespaces)
	if aHot || from.isDominatedBy(ns) {
		return cmp.Or(cmp.Compare(one(aHot), one(bHot)), byNeighbors, byLoad, cmp.Compare(a.id, b.id))
	}
	return cmp.Or(cmp.Compare(one(aHot), one(bHot)), byLoad, byNeighbors, cmp.Compare(a.id, b.id))
}

// lookUp returns what is known about a namespace, or nil.
func (s *survey) lookUp(id uint64) *NamespaceInfo {
	if _, done := s.looked[id]; !done {
		s.looked[id] = nil
		if info, ok := s.tenancy.Namespace(id); ok {
			s.looked[id] = &info
		}
	}
	return s.looked[id]
}

// sizeOf estimates the bytes that moving a namespace copies. Its lookup must have succeeded. Shards do not record the size of a
// history, so this assumes that old revisions are as large as the recent writes, or else as the current values. That is far too
// much if the writes have just become larger, so the size of the shard limits the result.
func (s *survey) sizeOf(ns share) uint64 {
	info := s.lookUp(ns.namespace)
	perRevision := cmp.Or(ns.writeBytes, float64(max(assumedWriteBytes, info.Bytes/max(info.Keys, 1))))
	history := float64(info.Revisions) * perRevision
	for _, h := range s.shards {
		if h.id == info.Shard && h.group.load.Bytes > 0 {
			history = min(history, assumedCompression*float64(h.group.load.Bytes))
		}
	}
	return info.Bytes + uint64(history)
}

// pinned explains why a namespace cannot leave a shard now, or returns "" if it can.
func (s *survey) pinned(ns share, from *heat) string {
	info := s.lookUp(ns.namespace)
	switch {
	case info == nil:
		return fmt.Sprintf("namespace ID %d cannot be looked up, and may have been deleted", ns.namespace)
	case info.Shard != from.id: // the load is an average over the last minute
		return info.Name + " has just left it"
	case info.Occupied:
		return info.Name + " is being backed up or moved"
	case s.sizeOf(ns) > movedBytesMax:
		return tooLarge(info.Name) + ", and moves only with `flotilla placement move-namespace`"
	case !info.MovedAt.IsZero() && s.view.Now.Sub(info.MovedAt).Abs() < MoveCooldown: // a wrong clock must not pin it for good
		return info.Name + " was moved, or failed to move, less than an hour ago"
	default:
		return ""
	}
}

func tooLarge(name string) string {
	return fmt.Sprintf("%s has more than %d GiB with its history", name, movedBytesMax>>30)
}

// unfit implements survey.obstacle (H4).
func (s *survey) unfit(from, to *heat, bytes uint64) string {
	spare := false
	for _, m := range to.group.members {
		n := m.node
		switch {
		case n.unhealthy() != "":
			return n.unhealthy()
		case n.Load == nil:
			return n.name() + " does not report its load"
		case !n.hasCapacity(bytes):
			return n.name() + " is short of disk space or memory: add nodes"
		case s.busy(n) && !from.group.isOn(n): // a node that has both shards already does the work
			return n.name() + " has no CPU to spare: add nodes"
		}
		spare = spare || !s.busy(n)
	}
	switch {
	case !to.group.calm() && !s.lacksOnlyNodes(to.group):
		return "its replicas are changing"
	case to.Degraded:
		return "it has no leader, or one of its replicas has halted or lags"
	case !spare:
		return "its nodes have no CPU to spare: add nodes"
	default:
		return ""
	}
}

func noObstacle(_, _ *heat, _ uint64) string { return "" }
