package recovery

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// has returns a shard whose local replica has the given last log entry. A term of 0 means that the node has no replica.
func has(shard, term, index uint64, others ...string) Shard {
	s := Shard{Shard: shard, OtherVoters: others}
	if term != 0 {
		s.Copy = Copy{Replica: shard + 10, LastTerm: term, LastIndex: index}
	}
	return s
}

func node(name string) Other { return Other{Name: name, NodeID: name, Address: name + ":7701"} }

func living(name string) Other {
	other := node(name)
	other.Answers = true
	return other
}

func TestRecoveryObstaclesAreReported(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name   string
		report Report
		left   []*Report
		lost   string
		empty  uint
		says   string // the expected text of the obstacle, or "" if there is none
	}{
		{name: "both others are gone", report: Report{Shards: []Shard{has(1, 2, 9, "n2", "n3")}, Others: []Other{node("n2"), node("n3")}}},
		{name: "one still votes", report: Report{Shards: []Shard{has(1, 2, 9, "n2")}, Others: []Other{node("n2"), node("n3")}}},
		{
			name: "alone", report: Report{Shards: []Shard{has(1, 2, 9), has(2, 2, 9)}},
			says: "node n1 has a quorum on its own: start it normally",
		},
		{
			name: "the others have no replicas", report: Report{Shards: []Shard{has(1, 2, 9)}, Others: []Other{node("n2")}},
			says: "node n1 has a quorum on its own",
		},
		{
			name: "one lives", report: Report{Shards: []Shard{has(1, 2, 9, "n2", "n3")}, Others: []Other{living("n2"), node("n3")}},
			says: "n2 responds at n2:7701, and with this node every shard has a quorum",
		},
		{
			name: "something else has its address", lost: "n2",
			report: Report{Shards: []Shard{has(1, 2, 9, "n2", "n3")}, Others: []Other{living("n2"), node("n3")}},
		},
		{
			name: "a peer is running, but there is no quorum", report: Report{Shards: []Shard{has(1, 2, 9, "n2", "n3", "n4", "n5")}, Others: []Other{living("n2"), node("n3")}},
			says: "n2 responds at n2:7701, but no node may run during a recovery: stop it",
		},
		{
			name: "a shard is elsewhere", report: Report{Shards: []Shard{has(1, 2, 9, "n2", "n3"), has(2, 0, 0, "n2", "n3")}, Others: []Other{node("n2"), node("n3")}},
			says: "node n1 has no usable replica of shard 2, which was on n2 or n3",
		},
		{
			name: "a shard is on one that lives", empty: 2,
			report: Report{Shards: []Shard{has(1, 2, 9, "n2", "n3"), has(2, 0, 0, "n2", "n3", "n4")}, Others: []Other{living("n2"), node("n3")}},
			says:   "n2 responds at n2:7701, but no node may run during a recovery",
		},
		{
			name: "a shard is nowhere", empty: 2,
			report: Report{Shards: []Shard{has(1, 2, 9, "n2", "n3"), has(2, 0, 0, "n2", "n3")}, Others: []Other{node("n2"), node("n3")}},
		},
		{
			name: "the system shard is nowhere", empty: 1, report: Report{Shards: []Shard{has(1, 0, 0, "n2", "n3")}, Others: []Other{node("n2"), node("n3")}},
			says: "node n1 has no usable replica of shard 1,",
		},
		{name: "it was cut short before its end", report: Report{Begun: true, Shards: []Shard{has(1, 2, 9)}}},
		{
			name: "two are a quorum", report: Report{Shards: []Shard{has(1, 2, 9, "n2", "n3")}, Others: []Other{node("n2"), node("n3")}},
			left: []*Report{{Node: "n2", NodeID: "n2", Shards: []Shard{has(1, 2, 9, "n1", "n3")}}},
			says: "node n1 and n2 together have a quorum of every shard: start them normally",
		},
		{
			name: "the other has more of the system shard", report: Report{Shards: []Shard{has(1, 2, 9, "n2", "n3", "n4", "n5")}, Others: []Other{node("n2"), node("n3")}},
			left: []*Report{{Node: "n2", NodeID: "n2", Shards: []Shard{has(1, 3, 4, "n1", "n3", "n4", "n5")}}},
			says: "node n2 has more of the system shard than node n1: recover it first",
		},
		{
			name: "another cluster", report: Report{Shards: []Shard{has(1, 2, 9, "n2", "n3")}, Others: []Other{node("n2"), node("n3")}},
			left: []*Report{{Node: "n2", NodeID: "n2", ClusterID: "other"}},
			says: "the report of node n2 is from another cluster",
		},
		{
			name: "its own report", report: Report{Shards: []Shard{has(1, 2, 9, "n2", "n3")}, Others: []Other{node("n2"), node("n3")}},
			left: []*Report{{Node: "n1", NodeID: "n1"}},
			says: "node n1 is not one of this node's peers",
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			test.report.Node, test.report.NodeID = "n1", "n1"
			found := test.report.choose(test.left, func(o Other) bool { return o.Name == test.lost }, []uint{test.empty})
			if test.says == "" {
				require.Empty(t, found)
				return
			}
			require.Len(t, found, 1)
			require.Contains(t, found[0], test.says)
		})
	}
}

// Two of five nodes survive. Each shard must be recovered from the surviving node that has the more complete log for that shard.
func TestEachShardIsRecoveredFromItsMostCompleteReplica(t *testing.T) {
	t.Parallel()
	others := []Other{node("n2"), node("n3"), node("n4"), node("n5")}
	first := Report{ClusterID: "old", Node: "n1", NodeID: "n1", Others: others, Shards: []Shard{
		has(1, 2, 9, "n3", "n4"), has(2, 2, 9, "n2", "n3"), has(3, 2, 9, "n2", "n3"), has(4, 2, 9, "n2", "n3"), has(5, 0, 0, "n2", "n3", "n4"),
	}}
	second := Report{ClusterID: "old", Node: "n2", NodeID: "n2", Shards: []Shard{
		has(1, 0, 0, "n1", "n3", "n4"), has(2, 2, 9, "n1", "n3"), has(3, 2, 10, "n1", "n3"), has(4, 1, 99, "n1", "n3"), has(5, 1, 1, "n3", "n4"),
	}}
	require.Empty(t, first.choose([]*Report{&second}, func(Other) bool { return false }, nil))
	kept := make(map[uint64]string)
	for _, s := range first.Shards {
		kept[s.Shard] = s.Kept
	}
	require.Equal(t, map[uint64]string{1: "n1", 2: "n1", 3: "n2", 4: "n1", 5: "n2"}, kept)

	require.Contains(t, second.follow(&first)[0], "is not from a completed recovery")
	first.Recovered = "new"
	require.Empty(t, second.follow(&first))
	for i, s := range second.Shards {
		require.Equal(t, first.Shards[i].Kept, s.Kept)
	}
	third := Report{ClusterID: "old", Node: "n3", NodeID: "n3", Shards: []Shard{has(1, 2, 9, "n1", "n4")}}
	require.Contains(t, third.follow(&first)[0], "start it with an empty data directory")
	second.Shards[2].Replica = 0
	require.Contains(t, second.follow(&first)[0], "shard 3 was to be recovered from replica 13 on this node, but that replica is gone")
	second.ClusterID = "new"
	require.Contains(t, second.follow(&first)[0], "start it normally")
}
