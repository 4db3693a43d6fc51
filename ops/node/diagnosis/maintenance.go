package diagnosis

import (
	"fmt"
	"slices"
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
)

const (
	// NamespacesMax limits the namespaces that a problem names.
	NamespacesMax = 5
	// stuckAfter is when an unfinished move or drain is reported.
	stuckAfter = 15 * time.Minute
)

// certificateLife returns the time until the first certificate expires, and false if no node has reported one.
func (c *cluster) certificateLife(nodes ...*node) (least time.Duration, found bool) {
	for _, n := range nodes {
		end := n.Health.GetCertificateEndMs()
		if left := time.UnixMilli(end).Sub(c.Now); end != 0 && (!found || left < least) {
			least, found = left, true
		}
	}
	return least, found
}

func (c *cluster) checkCertificates() {
	const renew = "run `flotilla cert renew`, and copy the certificates to the nodes; if the CA is expiring, rotate it first"
	first, _ := c.certificateLife(c.nodes...)
	p, within := &problem{
		Kind: "certificate_expiring", Severity: Warning, Summary: "certificates expire soon on %s, the first in " + duration(first), Impact: nobodyYet, NextStep: renew,
	}, CertificateNotice
	if first <= 0 {
		p, within = &problem{
			Kind: "certificate_expired", Severity: Critical, Summary: "a certificate has expired on %s", Impact: "new connections fail", NextStep: renew,
		}, 0
	}
	c.addForNodes(p, func(n *node) bool {
		left, found := c.certificateLife(n)
		return found && left <= within
	})
}

func (c *cluster) checkRestarts() {
	var obstacles []string
	for _, n := range c.nodes {
		if obstacle := n.Health.GetRestartObstacle(); obstacle != "" && !slices.Contains(obstacles, obstacle) {
			obstacles = append(obstacles, obstacle)
			c.addForNodes(&problem{
				Kind: "restart_blocked", Severity: Warning, Summary: "%s would not start again, because " + literal(obstacle), Impact: nobodyYet,
				NextStep: "search the node's log for \"would not start\", and fix the cause before the node stops",
			}, func(other *node) bool { return other.Health.GetRestartObstacle() == obstacle })
		}
	}
}

func (c *cluster) checkMoves() {
	const plan = "run `flotilla placement plan` to see what blocks it"
	isOld := func(sinceMS uint64) bool {
		return sinceMS != 0 && c.Now.Sub(time.UnixMilli(int64(sinceMS))) > stuckAfter
	}
	unfinished := " has not finished after " + duration(stuckAfter)
	if ids := c.shardIDs(func(s *shard) bool { return isOld(s.record.GetMove().GetSinceMs()) }); len(ids) > 0 {
		c.add(&problem{Kind: "move_stuck", Severity: Warning, Summary: "a replica move of " + shardList(ids) + unfinished, Impact: nobodyYet, NextStep: plan})
	}
	c.addForNodes(&problem{Kind: "drain_stuck", Severity: Warning, Summary: "the drain of %s" + unfinished, Impact: nobodyYet, NextStep: plan},
		func(n *node) bool {
			return isOld(n.record.GetDrain().GetSinceMs()) && slices.ContainsFunc(c.shards, func(s *shard) bool { return s.isOn(n) })
		})

	// Backups and restores are recorded as moves that lack one of the shards.
	moves := where(c.Moves, func(m *internalv1.NamespaceMoveRecord) bool {
		return m.GetFromShardId() != 0 && m.GetToShardId() != 0 && isOld(m.GetSinceMs())
	})
	if len(moves) > 0 {
		p := &problem{
			Kind: "move_stuck", Severity: Warning, Summary: "the move of " + count(len(moves), "namespace") + unfinished,
			Impact: "extra load and disk usage", NextStep: "run `flotilla placement operations`", MoreNamespaces: len(moves) > NamespacesMax,
		}
		for _, m := range moves[:min(len(moves), NamespacesMax)] {
			p.Namespaces = append(p.Namespaces, m.GetTenant()+"/"+m.GetNamespace())
		}
		c.add(p)
	}
	if c.Directory.GetCluster().GetPause() != nil { // its reason is free text, and could name a tenant
		c.add(&problem{
			Kind: "placement_paused", Severity: Warning, Summary: "placement is paused",
			Impact: "lost replicas are not replaced", NextStep: "run `flotilla placement resume`",
		})
	}
}

func (c *cluster) checkUpgrade() {
	p := &problem{Severity: Warning, Impact: "features of a newer version stay unavailable", NextStep: "run `flotilla upgrade status`"}
	switch versions, cluster := c.versions(), c.Directory.GetCluster(); {
	case cluster.GetLevel() != 0 && shards.CheckServing(cluster.GetLevel()) != nil:
		p.Kind, p.Severity, p.Impact = "upgrade_incomplete", Degraded, "upgraded nodes reject all clients, and background work waits"
		p.Summary = fmt.Sprintf("the cluster is at feature level %d, and upgraded nodes serve clients only from level %d", cluster.GetLevel(), machine.LevelServing)
		older := c.names(func(n *node) bool {
			return max(n.record.GetLevel(), n.record.GetSupportedLevel()) < machine.LevelServing
		})
		switch {
		case cluster.GetUpgradeHold() != nil:
			p.NextStep = "roll back the upgraded nodes, run `flotilla upgrade finalize` to release the hold, and upgrade again"
		case len(older) > 0:
			p.NextStep = "upgrade or remove " + list(older)
		}
	case len(versions) > 1:
		p.Kind, p.Summary = "versions_differ", "nodes run different versions: "+list(versions)
	case cluster.GetUpgradeHold() != nil:
		p.Kind, p.Summary = "upgrade_held", fmt.Sprint("the feature level is held at ", cluster.GetLevel())
	default:
		return
	}
	c.add(p)
}

func (c *cluster) versions() (versions []string) {
	for _, n := range c.nodes {
		versions = append(versions, n.record.GetVersion())
	}
	slices.Sort(versions)
	return slices.Compact(versions)
}
