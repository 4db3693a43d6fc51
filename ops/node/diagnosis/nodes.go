package diagnosis

import (
	"fmt"
	"slices"
	"time"

	"github.com/flotillakv/flotilla/internal/clustertime"
	"github.com/flotillakv/flotilla/ops/node/links"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// addForNodes adds p if any node matches. Its summary has a %s for their names. If p has no impact, the nodes' replicas count as lost.
func (c *cluster) addForNodes(p *problem, match func(*node) bool) {
	if p.Nodes = c.names(match); len(p.GetNodes()) == 0 {
		return
	}
	p.Summary = fmt.Sprintf(p.GetSummary(), list(p.GetNodes()))
	if p.GetImpact() == "" {
		p.Impact = "clients that use only " + list(p.GetNodes())
		if _, ids := c.locate(func(_ *shard, r replica) bool { return r.votes() && match(r.node) }); len(ids) > 0 {
			p.Impact += "; fewer replicas for " + shardList(ids)
		}
	}
	c.add(p)
}

func (c *cluster) checkReachability(regions []*adminv1.StatusRegion) {
	lost := regionNames(regions, func(r *adminv1.StatusRegion) bool { return !r.GetReachable() })
	for _, region := range lost {
		c.addForNodes(&problem{
			Kind: "region_unreachable", Severity: Degraded, Summary: "region " + literal(region) + " is down or cut off: no response from %s",
			NextStep: "bring the region back; run `flotilla node ok-to-stop NAME` before you stop any node",
		}, func(n *node) bool { return n.Failure != "" && n.record.GetRegion() == region })
	}
	var failures []string
	for _, n := range c.nodes {
		if n.Failure != "" && !slices.Contains(failures, n.Failure) {
			failures = append(failures, n.Failure)
		}
	}
	for _, failure := range failures {
		c.addForNodes(&problem{
			Kind: "node_unreachable", Severity: Degraded, Summary: "no response from %s: " + literal(failure),
			NextStep: "read the node's log and restart it; if it is lost for good and a quorum remains, run `flotilla node remove NAME`",
		}, func(n *node) bool { return n.Failure == failure && !slices.Contains(lost, n.record.GetRegion()) })
	}
	c.addForNodes(&problem{
		Kind: "node_not_serving", Severity: Degraded, Summary: "starting, stopping or waiting for other nodes: %s",
		NextStep: "run `flotilla node ready --wait 5m` on the node, and read its log",
	}, func(n *node) bool { return n.Health.GetActivity() != "" || n.Health.GetWaiting() })
}

func (c *cluster) checkDisks() {
	c.checkDamage()
	c.addForNodes(&problem{
		Kind: "disk_hung", Severity: Degraded, Summary: "the disk hangs on %s",
		NextStep: "repair the storage; run `flotilla node ok-to-stop NAME` before a restart",
	}, func(n *node) bool { return n.Health.GetHungDisk() })
	c.addForNodes(&problem{
		Kind: "disk_slow", Severity: Degraded, Summary: "the disk is slow on %s", Impact: "calls that wait for a slow disk can take seconds",
		NextStep: "fix the storage; run `flotilla top` to see who writes the most",
	}, func(n *node) bool { return n.Health.GetSlowDisk() && !n.Health.GetHungDisk() })

	const expand = "expand the volume, or run `flotilla placement drain NAME`; never delete data files"
	full := &problem{Kind: "disk_full", Severity: Degraded, Summary: "the disk is full on %s", Impact: "nobody, while other nodes can lead", NextStep: expand}
	full.Shards = c.shardIDs(func(s *shard) bool {
		return s.isAvailable() && !s.has(func(r replica) bool { return r.votes() && r.node.responds() && !r.node.Health.GetReadOnly() })
	})
	if len(full.GetShards()) > 0 {
		full.Severity, full.Impact = Critical, "writes fail on "+shardList(full.GetShards())
	}
	c.addForNodes(full, func(n *node) bool { return n.Health.GetReadOnly() })
	c.addForNodes(&problem{Kind: "disk_low", Severity: Warning, Summary: "the disk is nearly full on %s", Impact: nobodyYet, NextStep: expand},
		func(n *node) bool { return !n.Health.GetReadOnly() && n.freePercent() < DiskFreePercentMin })
	c.addForNodes(&problem{
		Kind: "replica_set_aside", Severity: Warning, Summary: "replicas were set aside on %s", Impact: "they may hold writes that their shards have lost",
		NextStep: "follow the runbook FlotillaReplicaSetAside",
	}, func(n *node) bool { return n.Health.GetSetAside() > 0 })
}

func (n *node) freePercent() uint64 {
	if n.Health.GetDiskSizeBytes() == 0 {
		return 100
	}
	return 100 * n.Health.GetDiskUsableBytes() / n.Health.GetDiskSizeBytes()
}

func (c *cluster) checkDamage() {
	damaged := func(n *node) bool { return n.Health.GetDamage() != "" }
	first := slices.IndexFunc(c.nodes, damaged)
	if first < 0 {
		return
	}
	p := &problem{
		Kind: "files_damaged", Severity: Degraded, Summary: "files are damaged on %s: " + literal(c.nodes[first].Health.GetDamage()),
		Impact: "nobody, while the other replicas work", NextStep: "check the disk, and follow the repair with `flotilla placement status`",
		Shards: c.shardIDs(func(s *shard) bool { return s.spare(func(r replica) bool { return !damaged(r.node) }) < 0 }),
	}
	if len(p.GetShards()) > 0 {
		p.Severity, p.Impact = Critical, "calls can fail on "+shardList(p.GetShards())+", and automatic repair is not possible"
		p.NextStep = "keep all files, and see `flotilla recover --help` or restore a backup"
	}
	c.addForNodes(p, damaged)
}

func (c *cluster) checkLinks() {
	p := &problem{
		Kind: "link_broken", Severity: Degraded, Impact: "nobody, while traffic takes a detour",
		NextStep: "check firewalls and routes; `flotilla node list` shows all broken links",
	}
	for i, l := range c.Links {
		from, to := c.node(l.From).name, c.node(l.To).name
		if p.Nodes = append(p.Nodes, from, to); i == 0 {
			p.Summary = fmt.Sprintf("%s cannot reach the %s port of %s", from, l.Port, to)
		}
		if l.Via == "" {
			p.Impact = "calls between " + from + " and " + to + " can fail, because there is no detour"
		}
	}
	if len(c.Links) > 1 {
		p.Summary += fmt.Sprintf(" (%d broken links in total)", len(c.Links))
	}
	slices.Sort(p.GetNodes())
	if p.Nodes = slices.Compact(p.GetNodes()); len(c.Links) > 0 {
		c.add(p)
	}
}

func (c *cluster) checkReliability() {
	for _, cause := range []struct {
		fault         links.Fault
		summary, next string
	}{
		{links.FaultCutOff, "recently cut off or frozen: %s", "if this repeats, check the network and the node's log"},
		{links.FaultPacketLoss, "packets to and from %s were recently lost or delayed", "check the node's network and CPU; run `flotilla top` to see its load"},
		{links.FaultSlowDisk, "the disk on %s was recently much slower than the others", "fix the storage, or run `flotilla placement drain NAME`"},
	} {
		match := func(n *node) bool { return n.Health.GetFault() == string(cause.fault) }
		var backoff time.Duration
		for _, n := range where(c.nodes, match) {
			backoff = max(backoff, time.Duration(n.Health.GetBackoffMs())*time.Millisecond)
		}
		c.addForNodes(&problem{
			Kind: "node_unreliable", Severity: Warning, Summary: cause.summary, NextStep: cause.next,
			Impact: "calls may be slower; leaders stay away for another " + backoff.Round(time.Second).String(),
		}, match)
	}
}

// checkClocks compares each clock with the median, because the asking node's own clock may be wrong.
func (c *cluster) checkClocks() {
	measured := func(n *node) bool { return n.responds() && !n.Partial }
	var skews []time.Duration
	for _, n := range where(c.nodes, measured) {
		skews = append(skews, n.Skew)
	}
	if len(skews) == 0 {
		return
	}
	slices.Sort(skews)
	// With an even number of nodes there are two medians. If they disagree, either side may be wrong.
	low, high, spread := skews[(len(skews)-1)/2], skews[len(skews)/2], skews[len(skews)-1]-skews[0]
	c.addForNodes(&problem{
		Kind: "clock_skew", Severity: Warning, Summary: "the clock on %s differs from other nodes by up to " + spread.Round(100*time.Millisecond).String(),
		Impact: "valid credentials may be rejected there as expired", NextStep: "fix NTP; `flotilla node list` shows the offsets",
	}, func(n *node) bool {
		return measured(n) && max((n.Skew-low).Abs(), (n.Skew-high).Abs()) > clustertime.SkewMax
	})
}
