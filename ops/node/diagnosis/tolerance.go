package diagnosis

import (
	"fmt"
	"slices"

	"github.com/flotillakv/flotilla/internal/quorum"
	"github.com/flotillakv/flotilla/ops/node/links"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// survives reports whether a shard would still accept writes without some nodes.
func (c *cluster) survives(s *shard, lost func(*node) bool) bool {
	remains := func(r replica) bool {
		return r.isUpToDate() && !lost(r.node) && !slices.ContainsFunc(c.Links, func(l links.Broken) bool {
			// Only one end of a link without a detour counts.
			other := c.node(min(l.From, l.To))
			return r.node.id == max(l.From, l.To) && s.isOn(other) && !lost(other) && (l.Via == "" || lost(c.node(l.Via)) || !c.node(l.Via).responds())
		})
	}
	return s.voters(remains).AcceptsWrites()
}

// dependents returns the shards that would not survive without a node.
func (c *cluster) dependents(n *node) []uint64 {
	relays := c.relays(n)
	return c.shardIDs(func(s *shard) bool {
		return (relays || s.isOn(n)) && !c.survives(s, func(other *node) bool { return other == n })
	})
}

func (c *cluster) relays(n *node) bool {
	return slices.ContainsFunc(c.Links, func(l links.Broken) bool { return l.Via == n.id && l.To != n.id })
}

// riskOfStopping returns "" only if the survey proves that the cluster keeps serving without a node, and that the node
// knows of no reason why it could not start again.
func (c *cluster) riskOfStopping(n *node) string {
	if ids := c.shardIDs(func(s *shard) bool { return s.isOn(n) && s.outage() == noQuorum }); len(ids) > 0 {
		return "there is already no quorum for " + shardList(ids)
	}
	if ids := c.dependents(n); len(ids) > 0 {
		others, _ := c.locate(func(s *shard, r replica) bool {
			return r.node != n && r.votes() && (!r.isUpToDate() || r.node.Health.GetReadOnly()) && slices.Contains(ids, s.id)
		})
		why := "there are too few other voters"
		if len(others) > 0 {
			why = "the voters on " + list(others) + " are unreachable, behind or unhealthy"
		} else if len(c.Links) > 0 {
			why = "a link between the other voters is broken"
		}
		return fmt.Sprintf("%s would be unavailable, because %s", shardList(ids), why)
	}
	if ids := c.shardIDs(func(s *shard) bool { return s.isOn(n) && c.isChanging(s) }); len(ids) > 0 {
		return "replicas of " + shardList(ids) + " are being added, moved or removed"
	}
	if obstacle := n.Health.GetRestartObstacle(); obstacle != "" {
		return "it would not start again, because " + obstacle
	}
	if !c.Confirmed {
		return "the system shard did not confirm which replicas the node has"
	}
	return ""
}

func (c *cluster) isChanging(s *shard) bool {
	return s.record.GetMove() != nil || s.has(func(r replica) bool {
		// Voters are added in pairs, so a replica can stay non-voting until there is another node.
		waits := r.state == internalv1.ReplicaState_REPLICA_STATE_CAUGHT_UP && len(s.replicas) == c.hosts && c.hosts%2 == 0 && c.hosts < c.replication(s)
		return !r.votes() && !waits
	})
}

// toleratedFailures returns how many nodes can fail together, whichever they are.
func (c *cluster) toleratedFailures() int {
	if len(c.shards) == 0 {
		return 0
	}
	least := len(c.nodes)
	for _, s := range c.shards {
		// Counting the voters is not enough, because some cannot lead, and others need a third node to reach each other.
		var needed []*node
		for _, r := range s.replicas {
			needed = append(needed, r.node)
		}
		for _, l := range c.Links {
			if l.Via != "" && s.isOn(c.node(l.From)) && s.isOn(c.node(l.To)) && !slices.Contains(needed, c.node(l.Via)) {
				needed = append(needed, c.node(l.Via))
			}
		}
		least = min(least, s.spare(replica.isUpToDate))
		for least > 0 && !c.survivesAny(s, least, nil, needed) {
			least--
		}
	}
	return max(least, 0)
}

// survivesAny reports whether a shard survives without the lost nodes, and without any of the candidates, up to a number.
func (c *cluster) survivesAny(s *shard, most int, lost, candidates []*node) bool {
	if !c.survives(s, func(n *node) bool { return slices.Contains(lost, n) }) {
		return false
	}
	for i, n := range candidates {
		if most > 0 && !c.survivesAny(s, most-1, append(lost, n), candidates[i+1:]) {
			return false
		}
	}
	return true
}

func (c *cluster) regions() (regions []*adminv1.StatusRegion) {
	var names []string
	for _, n := range c.nodes {
		if n.record.GetHosts() && n.record.GetRegion() != "" {
			names = append(names, n.record.GetRegion())
		}
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		lost := func(n *node) bool { return quorum.FailsWith(name, n.record.GetRegion()) }
		regions = append(regions, &adminv1.StatusRegion{
			Name:         name,
			Reachable:    slices.ContainsFunc(c.nodes, func(n *node) bool { return n.record.GetRegion() == name && n.record.GetHosts() && n.responds() }),
			SurvivesLoss: !slices.ContainsFunc(c.shards, func(s *shard) bool { return !c.survives(s, lost) }),
		})
	}
	return regions
}

// checkRegions reports a layout that depends on one region. During an outage, the summary already says so.
func (c *cluster) checkRegions(regions []*adminv1.StatusRegion) {
	needed := regionNames(regions, func(r *adminv1.StatusRegion) bool { return !r.GetSurvivesLoss() })
	if len(regions) > 1 && len(needed) > 0 && !slices.ContainsFunc(c.problems, func(p *problem) bool { return p.GetSeverity() != Warning }) {
		c.add(&problem{
			Kind: "region_at_risk", Severity: Warning, Summary: "the cluster would not survive the loss of a region: " + list(needed),
			Impact: nobodyYet, NextStep: "run `flotilla placement status` for the reason",
		})
	}
}

func regionNames(regions []*adminv1.StatusRegion, match func(*adminv1.StatusRegion) bool) (names []string) {
	for _, r := range where(regions, match) {
		names = append(names, r.GetName())
	}
	return names
}
