package plan

import (
	"fmt"
	"slices"
	"strings"

	"github.com/flotillakv/flotilla/internal/quorum"
)

// A Region is a region of the cluster, with the effect of losing it.
type Region struct {
	Name string
	// Risk explains why the cluster would not survive the loss of the region. It is empty if the cluster would survive.
	Risk string
}

// Regions returns the regions of all nodes that were not removed, sorted by name. The cluster survives the loss of a region if
// every shard has a quorum of live voters that are known to be in other regions, and one of them can accept writes.
func Regions(v View) []Region {
	b := newBoard(v)
	var names []string
	for _, n := range b.sorted {
		if n.region != "" && n.Record.GetState() != removed {
			names = append(names, n.region)
		}
	}
	slices.Sort(names)
	var regions []Region
	for _, name := range slices.Compact(names) {
		regions = append(regions, Region{Name: name, Risk: b.riskOfLosing(name)})
	}
	return regions
}

// WithoutRegion returns the sorted names of the nodes that suspend replica balancing, because they have no region although other
// nodes do.
func WithoutRegion(v View, p Policy) []string {
	b := &board{}
	b.look(v, p)
	var names []string
	for _, n := range b.sorted {
		if b.partlyLabeled && !n.lost && n.region == "" {
			names = append(names, n.name())
		}
	}
	slices.Sort(names)
	return names
}

// riskOfLosing describes the shards that would have no quorum or reject writes without a region, or returns "" if there are none.
func (b *board) riskOfLosing(region string) string {
	var example, readOnly *group
	failing := 0
	for i := range b.groups {
		g := &b.groups[i]
		if left := g.without(region); left.Spare() >= 0 {
			if readOnly == nil && !left.AcceptsWrites() {
				readOnly = g
			}
			continue
		}
		if failing++; example == nil {
			example = g
		}
	}
	switch {
	case failing == 0 && readOnly == nil:
		return ""
	case failing == 0:
		var names []string
		for _, m := range readOnly.where(in(voter, first), outlives(region)) {
			names = append(names, m.node.name())
		}
		return fmt.Sprintf("shard %d would reject writes: its other voters, on %s, are low on disk space or damaged",
			readOnly.shard, strings.Join(names, ", "))
	case failing == 1:
		return fmt.Sprintf("shard %d would have no quorum: %s", example.shard, b.whyAtRisk(example, region))
	default:
		return fmt.Sprintf("shard %d and %s would have no quorum: %s", example.shard, count(failing-1, "other shard"), b.whyAtRisk(example, region))
	}
}

// without returns the shard's voters as they would be after the loss of a region.
func (g *group) without(region string) (voters quorum.Group) {
	for _, m := range g.where(in(voter, first, promoting, removing)) {
		voters = append(voters, quorum.Voter{
			Works: outlives(region)(m), ReadOnly: m.node.Record.GetState() == full || m.node.damaged(), Changing: in(promoting, removing)(m),
		})
	}
	return voters
}

// outlives matches the live members that are known to be outside a region.
func outlives(region string) func(member) bool {
	return func(m member) bool { return alive(m) && !quorum.FailsWith(region, m.node.region) }
}

// whyAtRisk explains why a shard depends on a region.
func (b *board) whyAtRisk(g *group, region string) string {
	var down []string
	for _, m := range g.where(in(voter, first)) {
		if m.node.region == "" {
			return m.node.name() + " has no region"
		}
		if !m.node.Alive && m.node.region != region {
			down = append(down, m.node.name())
		}
	}
	switch {
	case len(b.regions) < 3:
		return fmt.Sprintf("the replicas are limited to %s, and surviving the loss of any region requires three", count(len(b.regions), "region"))
	case g.wanted == 1:
		return "it is configured to have only one replica"
	case !b.spreads(g.wanted):
		return fmt.Sprintf("a region may hold at most %d of its %d replicas, and the other regions have too few nodes for the rest", g.spare(), g.wanted)
	case len(down) > 0:
		return fmt.Sprintf("it already lacks %s on %s", count(len(down), "voter"), strings.Join(down, ", "))
	case len(g.where(in(promoting, removing))) > 0:
		return "one of its replicas is being promoted or removed"
	case b.view.Paused:
		return "its replicas are not spread across the regions, and placement is paused"
	default:
		return "its replicas are not spread across the regions yet"
	}
}
