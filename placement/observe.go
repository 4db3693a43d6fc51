package placement

import (
	"cmp"
	"slices"
	"time"

	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/plan"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// sightings holds the loop's observations of the nodes during one term of the system shard.
type sightings struct {
	term    uint64
	nodes   map[string]*sighting // nil before the first run
	place   int                  // the slot of the placement history in which the next step is stored
	origins origins
}

type sighting struct {
	// seen is the last time at which the loop saw the node's liveness key. If it has never seen the key, this is when it first
	// saw the node's record.
	seen time.Time
	// aliveSince is the time since which the node has been continuously alive, that is, not marked as dead.
	aliveSince time.Time
}

// view builds the planner's view from the records and the earlier observations.
func (s *sightings) view(records *cluster.Records, now time.Time) plan.View {
	d := records.Directory
	v := plan.View{Now: now, Replication: replicationOf(d.GetCluster()), Level: d.GetCluster().GetLevel()}
	v.LevelHeld = d.GetCluster().GetUpgradeHold() != nil
	v.PreferredRegions = d.GetCluster().GetPreferredRegions()
	v.Lifted = d.GetCluster().GetPause().GetLifted()
	v.Paused = d.GetCluster().GetPause() != nil && !v.Lifted
	first := s.nodes == nil
	if first {
		s.nodes = make(map[string]*sighting)
	}

	for id, node := range d.GetNodes() {
		_, shown := records.Live[id]
		if s.nodes[id] == nil {
			s.nodes[id] = newSighting(node, first, now)
		}
		alive, since := s.nodes[id].observe(node, shown, now)
		v.Nodes = append(v.Nodes, plan.Node{ID: id, Record: node, Alive: alive, Since: since})
	}

	for id, placed := range d.GetPlacements() {
		if !placed.GetRemoved() {
			v.Shards = append(v.Shards, plan.Shard{ID: id, Record: placed})
		}
	}

	// Sorting puts the system shard first, because it has the lowest ID.
	slices.SortFunc(v.Shards, func(a, b plan.Shard) int { return cmp.Compare(a.ID, b.ID) })
	return v
}

// ViewOf builds a view from the records alone, without the loop's observations.
func ViewOf(records *cluster.Records, now time.Time) plan.View {
	return new(sightings).view(records, now)
}

// newSighting starts tracking a node. On the loop's first run in a term, it relies on what the previous loop recorded: a node
// that is not marked as dead is assumed to have been alive since it joined.
func newSighting(node *internalv1.NodeRecord, first bool, now time.Time) *sighting {
	s := &sighting{seen: now, aliveSince: now}
	if first && node.GetDeadSinceMs() == 0 {
		s.aliveSince = time.UnixMilli(int64(node.GetJoinTimeMs()))
	}
	return s
}

// observe updates the sighting according to whether the node's liveness key is present. It returns whether the node is alive, and
// the time since which it has been alive or dead.
func (s *sighting) observe(node *internalv1.NodeRecord, shown bool, now time.Time) (alive bool, since time.Time) {
	// Times in the future come from a clock that was ahead. They would keep a node from leading, or from being marked as dead.
	if s.seen.After(now) {
		s.seen = now
	}
	if s.aliveSince.After(now) {
		s.aliveSince = now
	}
	dead := node.GetDeadSinceMs() != 0
	switch {
	case dead && node.GetState() == internalv1.NodeState_NODE_STATE_REMOVED:
		return false, s.seen // another node has replaced this node
	case !shown:
		return false, s.seen
	case dead: // the node was marked as dead, and has come back
		s.aliveSince = now
	}
	s.seen = now
	return true, s.aliveSince
}
