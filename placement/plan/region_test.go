package plan_test

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/flotillakv/flotilla/placement/plan"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// The test adds regions, and a preference for leader regions, to a cluster while random events occur. The cluster must converge to a
// state in which no single region holds a quorum and the leaders are in the preferred regions. Neither load nor the outage of a region
// may change how replicas are spread over the regions.
func TestRegionsUnderRandomEvents(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		m := newModel(t)
		regions := []string{"a", "b", "c", "d"}[:rapid.SampledFrom([]int{3, 3, 4, 4, 2}).Draw(t, "regions")]
		m.regions = append(slices.Clone(regions), "")
		label := func() {
			if n := m.pick("is labeled", func(n *modelNode) bool { return n.record.GetRegion() == "" }); n != nil {
				n.record.Region = rapid.SampledFrom(regions).Draw(t, "region")
			}
		}
		prefer := func() {
			m.preferred = rapid.Permutation(regions).Draw(t, "order")[:rapid.IntRange(0, len(regions)).Draw(t, "preferred")]
		}
		m.randomEvents(label, label, prefer)

		for range m.nodes {
			label()
		}
		for _, region := range regions {
			m.regions = []string{region}
			for range rapid.IntRange(0, 2).Draw(t, "joins") {
				m.join("")
			}
		}
		m.converge()
		m.checkRest()
		m.checkSpread()
		m.checkPreference()

		down := rapid.SampledFrom(regions).Draw(t, "down")
		m.setRegionAlive(down, false)
		m.rest()
		m.now = m.now.Add(time.Hour)
		m.rest()
		m.checkSpread()
		m.setRegionAlive(down, true)
		m.rest()
		m.checkRest()
		m.checkSpread()
		m.checkPreference()

		m.measure()
		for _, id := range slices.Sorted(maps.Keys(m.shards)) {
			m.shards[id].load.Origin = rapid.SampledFrom(m.ids()).Draw(t, "origin")
		}
		m.rest()
		m.checkSpread()
		m.checkLeaderRanks()
	})
}

// A region fails at a random moment while replicas move. No remaining region may end up holding a shard's quorum on its own.
func TestRegionFailsDuringMoves(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		m := newModel(t)
		m.wanted = max(m.wanted, 3)
		regions := []string{"a", "b", "c"}
		m.nodes["node-01"].record.Region = "a"
		for _, region := range slices.Concat(regions, regions) {
			m.regions = []string{region}
			m.join("")
		}
		m.converge()

		m.regions = regions
		m.join("")
		m.pick("drains", func(*modelNode) bool { return true }).record.Drain = &internalv1.NodeDrain{}
		for range rapid.IntRange(0, 12).Draw(t, "steps") {
			m.loop()
			m.agents()
		}
		down := rapid.SampledFrom(regions).Draw(t, "down")
		m.setRegionAlive(down, false)
		for range 2 {
			m.now = m.now.Add(rapid.SampledFrom([]time.Duration{time.Minute, time.Hour}).Draw(t, "outage"))
			m.loop()
		}
		m.now = m.now.Add(time.Hour)
		m.rest()
		m.checkSpread()

		m.converge()
		m.checkRest()
		m.checkSpread()
	})
}

func (m *model) setRegionAlive(region string, alive bool) {
	for _, n := range m.nodes {
		if n.record.GetRegion() == region && !n.gone {
			n.alive, n.since = alive, m.now
		}
	}
}

// nodesByRegion counts the nodes that may host replicas, whether or not they are alive.
func (m *model) nodesByRegion() map[string]int {
	counts := map[string]int{}
	for _, n := range m.nodes {
		if n.record.GetState() != removed && n.record.GetDrain() == nil {
			counts[n.record.GetRegion()]++
		}
	}
	return counts
}

func (m *model) votersByRegion(s *modelShard) map[string]int {
	counts := map[string]int{}
	for _, r := range s.record.GetReplicas() {
		if r.GetState() == voter {
			counts[m.nodes[r.GetNodeId()].record.GetRegion()]++
		}
	}
	return counts
}

// checkSpread verifies that no region holds a quorum of a shard, unless the regions have too few nodes to avoid that.
func (m *model) checkSpread() {
	for id, s := range m.shards {
		limit, places := m.wantedOf(s)/2, 0
		for _, nodes := range m.nodesByRegion() {
			places += min(nodes, limit)
		}
		byRegion, all := m.votersByRegion(s), 0
		for _, voters := range byRegion {
			all += voters
		}
		for region, voters := range byRegion {
			require.True(m.t, voters <= all/2 || places < m.wantedOf(s), "region %s holds a quorum of shard %d: %v", region, id, s.record)
		}
	}
}

// checkPreference verifies that every shard is led from the first preferred region, if that region has nodes.
func (m *model) checkPreference() {
	m.checkLeaderRanks()
	if len(m.preferred) == 0 || m.nodesByRegion()[m.preferred[0]] == 0 {
		return
	}
	for id, s := range m.shards {
		require.Equal(m.t, m.preferred[0], m.nodes[leaderOf(s)].record.GetRegion(), "shard %d: %v", id, s.record)
	}
}

// checkLeaderRanks verifies that no voter of a shard is in a more preferred region than the shard's leader.
func (m *model) checkLeaderRanks() {
	for id, s := range m.shards {
		leader := plan.LeaderRank(m.preferred, m.nodes[leaderOf(s)].record)
		for _, r := range s.record.GetReplicas() {
			require.LessOrEqual(m.t, leader, plan.LeaderRank(m.preferred, m.nodes[r.GetNodeId()].record), "shard %d: %v", id, s.record)
		}
	}
}
