package diagnosis

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/flotillakv/flotilla/internal/quorum"
	"github.com/flotillakv/flotilla/shards"
)

// The reasons why a shard is unavailable.
const (
	shardHalted = "shard_halted"
	noQuorum    = "no_quorum"
	noLeader    = "no_leader"
	shardSlow   = "shard_slow"
)

// outage returns why a shard is unavailable, or "" if it is available.
func (s *shard) outage() string {
	switch {
	case s.isAvailable():
		return ""
	case s.has(replica.isHalted):
		return shardHalted
	case s.spare(func(r replica) bool { return r.health != nil }) < 0:
		return noQuorum
	case s.has(func(r replica) bool { return r.health.GetLeads() }):
		return shardSlow
	default:
		return noLeader
	}
}

// addForReplicas adds p if any replica matches. Its summary has a %s for their shards, and then one for their nodes.
// If p has no impact, the shards count as unavailable.
func (c *cluster) addForReplicas(p *problem, match func(*shard, replica) bool) {
	if p.Nodes, p.Shards = c.locate(match); len(p.GetShards()) == 0 {
		return
	}
	p.Summary = fmt.Sprintf(p.GetSummary(), shardList(p.GetShards()), list(p.GetNodes()))
	p.Impact = cmp.Or(p.GetImpact(), c.impactOfOutage(p.GetShards()))
	c.add(p)
}

func (c *cluster) impactOfOutage(ids []uint64) string {
	const data, system = "writes and linearizable reads fail", "API keys and namespaces cannot be created, changed or revoked"
	switch {
	case len(ids) == len(c.shards):
		return "all tenants: " + data
	case !slices.Contains(ids, uint64(shards.SystemShard)):
		return data + " on " + shardList(ids)
	case len(ids) == 1:
		return "all tenants: " + system
	default:
		return data + " on " + shardList(ids[1:]) + "; " + system
	}
}

func (c *cluster) checkShards() {
	if len(c.shards) == 0 {
		c.add(&problem{
			Kind: "cluster_unknown", Severity: Critical, Summary: "the node does not know the cluster's shards yet",
			Impact: "clients that use only this node", NextStep: "run `flotilla node ready --wait 5m`",
		})
	}
	c.addForReplicas(&problem{
		Kind: shardHalted, Severity: Critical, Summary: "%s halted on %s at a write that cannot be applied",
		NextStep: "run `flotilla shard halts`, and do not wipe or remove nodes",
	}, func(s *shard, r replica) bool { return r.isHalted() && s.outage() == shardHalted })

	next := "start those nodes; only if their disks are lost, see `flotilla recover --help`"
	if !quorum.Reached(len(c.names((*node).responds)), len(c.nodes)) {
		next = "ask another node with --ops-url, in case " + c.node(c.Self).name + " is cut off. Otherwise, " + next
	}
	c.addForReplicas(&problem{Kind: noQuorum, Severity: Critical, Summary: "no quorum for %s: the voters on %s are missing", NextStep: next},
		func(s *shard, r replica) bool { return r.health == nil && s.outage() == noQuorum })
	c.addForReplicas(&problem{
		Kind: noLeader, Severity: Critical, Summary: "no leader for %s, although the replicas on %s are running",
		NextStep: "run `flotilla status` again after the election; if it lasts, check the Raft ports and the logs",
	}, func(s *shard, r replica) bool { return r.health != nil && s.outage() == noLeader })
	c.addForReplicas(&problem{
		Kind: shardSlow, Severity: Degraded, Summary: "a test read timed out on %s, led by %s", Impact: "calls are slow or time out",
		NextStep: "fix any disk or link problem, and run `flotilla top` to see who causes the load",
	}, func(s *shard, r replica) bool { return r.health.GetLeads() && s.outage() == shardSlow })
}

func (c *cluster) checkReplicas() {
	const lessRedundancy = "less redundancy, but no failed calls"
	c.addForReplicas(&problem{
		Kind: "replica_halted", Severity: Degraded, Summary: "replicas of %s have halted on %s", Impact: lessRedundancy, NextStep: "run `flotilla shard halts`",
	}, func(s *shard, r replica) bool { return r.isHalted() && s.isAvailable() })
	c.addForReplicas(&problem{
		Kind: "replicas_differ", Severity: Degraded, Summary: "replicas of %s on %s differ from the others",
		Impact: "reads may fail or return different values", NextStep: "run `flotilla shard check`",
	}, func(_ *shard, r replica) bool { return r.health.GetDiffers() })
	c.addForReplicas(&problem{
		Kind: "replica_behind", Severity: Degraded, Summary: "replicas of %s are behind or missing on %s", Impact: lessRedundancy,
		NextStep: "follow their progress with `flotilla placement status`",
	}, func(s *shard, r replica) bool {
		explained := !r.node.isSound() || r.node.Health.GetSlowDisk() || r.isHalted() || r.health.GetDiffers()
		return r.votes() && !r.health.GetCurrent() && !explained && s.isAvailable()
	})

	// This problem lists no shards, because their other namespaces are not affected.
	if _, ids := c.locate(func(_ *shard, r replica) bool { return r.health.GetQuarantined() > 0 }); len(ids) > 0 {
		c.add(&problem{
			Kind: "namespace_quarantined", Severity: Critical, Summary: "namespaces are quarantined on " + shardList(ids),
			Impact: "calls to the quarantined namespaces fail", NextStep: "run `flotilla shard halts` for their names",
		})
	}
	if ids := c.shardIDs(c.lacksVoters); len(ids) > 0 {
		c.add(&problem{
			Kind: "under_replicated", Severity: Degraded, Summary: "too few voters for " + shardList(ids), Shards: ids,
			Impact: lessRedundancy, NextStep: "run `flotilla placement plan` to see the next steps, and what blocks them",
		})
	}
}

// lacksVoters reports whether a shard has a voter on a removed node, or fewer voters than the cluster could give it.
func (c *cluster) lacksVoters(s *shard) bool {
	voters, possible := where(s.replicas, replica.votes), min(c.replication(s), c.hosts)
	if possible%2 == 0 {
		possible--
	}
	return len(voters) < possible || slices.ContainsFunc(voters, func(r replica) bool { return !slices.Contains(c.nodes, r.node) })
}

func (c *cluster) replication(s *shard) int {
	return int(cmp.Or(s.record.GetReplication(), c.Directory.GetCluster().GetReplication()))
}
