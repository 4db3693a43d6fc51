package plan

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"
)

// The functions in this file check operators' requests. They reject a request with an explanation if it is impossible, or if it
// would reduce a shard's fault tolerance.

// MayDrain returns an error unless other nodes can take all of a node's replicas. Unless fewerZones is true, it also returns
// an error if the replicas would end up in fewer zones than they are in now, or if a region would have to hold a quorum.
func MayDrain(v View, id string, fewerZones bool) error {
	b := newBoard(v)
	n := b.node(id)
	if !n.Record.GetHosts() {
		return errors.New("it hosts no replicas")
	}

	others, zoneRemains, zones := 0, false, make(map[zoneID]bool)
	for _, other := range b.sorted {
		if other != n && !other.lost && !other.dead() {
			others++
			zones[zoneID{other.region, other.zone}] = true
			zoneRemains = zoneRemains || sameZone(other, n)
		}
	}

	most := 0
	for i := range b.groups {
		if g := &b.groups[i]; slices.ContainsFunc(g.members, func(m member) bool { return m.node == n }) {
			most = max(most, min(g.wanted, len(g.members)))
		}
	}

	switch {
	case others < most:
		return fmt.Errorf("its shards have %s, and %s could take them: start another node first", count(most, "replica"), count(others, "other node"))
	case !fewerZones && b.neededForSpread(n):
		return fmt.Errorf("without it, region %q has too few nodes, and another region would hold a quorum: start another node there first, or allow fewer zones", n.region)
	case !fewerZones && len(zones) < most && !zoneRemains:
		return fmt.Errorf("it is the last node of zone %q, and its shards' %d replicas would be in %s: start another node there first, or allow fewer zones",
			n.Record.GetZone(), most, count(len(zones), "zone"))
	}

	if why := b.drainProblem(n, fewerZones); why != "" {
		return fmt.Errorf("%s: free up capacity there, or start another node first", why)
	}
	return nil
}

// neededForSpread reports whether one of a node's shards can avoid a quorum in a single region only with that node.
func (b *board) neededForSpread(n *node) bool {
	if n.region == "" || !n.permanent() {
		return false
	}
	for i := range b.groups {
		if g := &b.groups[i]; g.isOn(n) && b.spreads(g.wanted) {
			b.regions[n.region]--
			spreads := b.spreads(g.wanted)
			b.regions[n.region]++
			if !spreads {
				return true
			}
		}
	}
	return false
}

// MayMove returns an error unless a shard's replica can move from one node to another.
func MayMove(v View, shard uint64, from, to string) error {
	b := newBoard(v)
	g, err := b.shard(shard)
	if err != nil {
		return err
	}
	source, target := b.node(from), b.node(to)
	on := func(n *node) bool {
		return slices.ContainsFunc(g.members, func(m member) bool { return m.node.ID == n.ID })
	}
	switch {
	case !on(source):
		return fmt.Errorf("%s has no replica of it", source.name())
	case on(target):
		return fmt.Errorf("%s already has a replica of it", target.name())
	case target.lost || !target.Alive || target.Record.GetState() != active || !target.hasCapacity(g.load.Bytes):
		return errors.New(b.whyNot(target, g, true))
	case b.protected(g) && g.gainOf(source, target).safety < 0:
		return fmt.Errorf("the region of %s could then hold a quorum of the shard's replicas", target.name())
	case g.record.GetMove() != nil && !b.moveTimedOut(g):
		return fmt.Errorf("another of its replicas is being moved, from %s to %s", b.node(g.record.GetMove().GetFromNodeId()).name(), b.node(g.record.GetMove().GetToNodeId()).name())
	}
	return nil
}

// MayHave returns an error unless a shard can have the given number of replicas.
func MayHave(v View, shard uint64, replicas int) error {
	b := newBoard(v)
	if _, err := b.shard(shard); err != nil {
		return err
	}
	switch {
	case replicas < 1:
		return errors.New("a shard needs at least one replica")
	case replicas%2 == 0:
		return fmt.Errorf("%d replicas survive no more failures than %d: choose an odd number", replicas, replicas-1)
	}
	able := 0
	for _, n := range b.sorted {
		able += one(!n.lost && !n.dead())
	}
	if replicas > able {
		return fmt.Errorf("%s could have a replica, but the shard needs %d", count(able, "node"), replicas)
	}
	return nil
}

// MayLead returns an error if a node cannot lead a shard now. Unless placement is paused, it also returns an error if automatic
// balancing would immediately move the leadership away again.
func MayLead(v View, shard uint64, id string) error {
	b := newBoard(v)
	g, err := b.shard(shard)
	if err != nil {
		return err
	}

	n := b.node(id)
	switch i := slices.IndexFunc(g.members, func(m member) bool { return m.node.ID == id }); {
	case i < 0:
		return fmt.Errorf("%s has no replica of it", n.name())
	case g.members[i].state != voter:
		return fmt.Errorf("the replica on %s does not vote yet", n.name())
	case !mayLead(g.members[i]) || !n.Alive:
		return fmt.Errorf("%s cannot lead: it is drained, about to stop, low on disk space, or not running", n.name())
	}

	if v.Paused {
		return nil
	}
	b.share(shard)
	besides := b.duty(n, count(n.leads, "shard"))
	best, _, ok := b.bestLeader(g)
	b.give(g, n)
	if ok && best.node.rank < n.rank {
		return fmt.Errorf("%s is in the preferred region %q, so placement would undo the transfer: pause placement first", best.node.name(), best.node.region)
	}
	if ok && best.node != n && best.node.rank == n.rank && b.gains(g, n, best.node.totalLoad()) {
		return fmt.Errorf("%s otherwise leads %s and %s leads %s, so placement would undo the transfer: pause placement first", n.name(), besides, best.node.name(), b.duty(best.node, strconv.Itoa(best.node.leads)))
	}
	return nil
}

// PreferredRegionsMax is the maximum number of preferred regions.
const PreferredRegionsMax = 16

// MayPrefer returns an error unless each of the regions is listed once, and has a node that hosts replicas.
func MayPrefer(v View, regions []string) error {
	if len(regions) > PreferredRegionsMax {
		return fmt.Errorf("at most %d regions can be listed", PreferredRegionsMax)
	}
	b := newBoard(v)
	for i, region := range regions {
		switch {
		case b.regions[region] == 0:
			return fmt.Errorf("no node in region %.64q can host replicas: see `flotilla placement status`", region)
		case slices.Contains(regions[:i], region):
			return fmt.Errorf("region %q is listed twice", region)
		}
	}
	return nil
}

// ErrNoShard means that the cluster has no such shard.
var ErrNoShard = errors.New("the cluster has no such shard")

func (b *board) shard(id uint64) (*group, error) {
	i := slices.IndexFunc(b.groups, func(g group) bool { return g.shard == id })
	if i < 0 {
		return nil, ErrNoShard
	}
	return &b.groups[i], nil
}

// MoveTime is the timeout for a replica move that an operator has requested.
const MoveTime = time.Hour

func count(n int, what string) string {
	switch n {
	case 0:
		return "no " + what
	case 1:
		return "one " + what
	default:
		return fmt.Sprintf("%d %ss", n, what)
	}
}
