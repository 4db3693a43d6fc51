package placement

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/plan"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// TestViewTracksWhenNodesBecameAliveOrMissing checks the time that a newly started placement loop records for each node: the time at
// which the node became alive or missing. If a node was marked as dead and comes back, that is the time of its return.
func TestViewTracksWhenNodesBecameAliveOrMissing(t *testing.T) {
	t.Parallel()
	start := time.UnixMilli(1_000_000)
	at := func(seconds int) time.Time { return start.Add(time.Duration(seconds) * time.Second) }
	nodes := map[string]*internalv1.NodeRecord{"old": {JoinTimeMs: 5}, "dead": {JoinTimeMs: 5, DeadSinceMs: 7}}
	var seen sightings
	look := func(seconds int, live ...string) map[string]plan.Node {
		r := &cluster.Records{
			Directory: &internalv1.Directory{Nodes: nodes, Cluster: &internalv1.ClusterRecord{Replication: 3, Level: 2}},
			Live:      map[string]string{},
		}
		for _, id := range live {
			r.Live[id] = "boot"
		}
		view := seen.view(r, at(seconds))
		require.Equal(t, 3, view.Replication)
		require.EqualValues(t, 2, view.Level)
		byID := make(map[string]plan.Node)
		for _, n := range view.Nodes {
			byID[n.ID] = n
		}
		return byID
	}

	v := look(0)
	require.False(t, v["old"].Alive)
	require.Equal(t, at(0), v["old"].Since, "without an earlier record, the time of the first observation is used")
	require.False(t, v["dead"].Alive)

	v = look(6, "old", "dead")
	require.True(t, v["old"].Alive)
	require.Equal(t, time.UnixMilli(5), v["old"].Since, "the node was never recorded as dead")
	require.True(t, v["dead"].Alive)
	require.Equal(t, at(6), v["dead"].Since)

	nodes["dead"].DeadSinceMs = 0
	nodes["new"] = &internalv1.NodeRecord{JoinTimeMs: 5}
	v = look(7, "old", "dead")
	require.Equal(t, at(6), v["dead"].Since)
	require.False(t, v["new"].Alive, "the new node has not sent a heartbeat yet")
	require.Equal(t, at(7), v["new"].Since)

	v = look(9, "new", "dead")
	require.True(t, v["new"].Alive)
	require.Equal(t, at(7), v["new"].Since)
	require.False(t, v["old"].Alive)
	require.Equal(t, at(7), v["old"].Since, "the time when the node was last seen alive")

	nodes["old"].DeadSinceMs, nodes["old"].State = 9, internalv1.NodeState_NODE_STATE_REMOVED
	require.False(t, look(13, "old")["old"].Alive, "a node that was replaced counts as dead")

	v = look(-500, "new") // the clock is set back
	require.Equal(t, at(-500), v["new"].Since)
	require.Equal(t, at(-500), v["dead"].Since)
}

// The planner's view of the cluster lists the shards by ID, so the system shard comes first.
func TestViewListsShardsByID(t *testing.T) {
	t.Parallel()
	placements := map[uint64]*internalv1.PlacementRecord{}
	for id := range uint64(20) {
		placements[20-id] = &internalv1.PlacementRecord{NextReplicaId: id}
	}
	var seen sightings
	view := seen.view(&cluster.Records{Directory: &internalv1.Directory{Placements: placements}}, time.Now())
	require.Equal(t, 1, view.Replication, "the default for a cluster without a record")
	for i, s := range view.Shards {
		require.EqualValues(t, i+1, s.ID)
		require.Same(t, placements[s.ID], s.Record)
	}
}
