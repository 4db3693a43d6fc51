package placement

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/plan"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

func TestLeaderMovesTowardItsCallersOnlyAfterASustainedShiftInTraffic(t *testing.T) {
	t.Parallel()
	var o origins
	var atA, atB uint64
	now, record := time.Unix(1, 0), &internalv1.PlacementRecord{LeaderNodeId: "a"}
	// run simulates the given number of seconds, in which nodes "a" and "b" receive calls at the given rates. It moves the leader
	// to the node at which most calls arrive, as the planner would. It returns the number of leader moves and the number of extra
	// load queries.
	run := func(seconds int, a, b uint64) [2]int {
		var moves, polls int
		for range seconds {
			now, atA, atB = now.Add(time.Second), atA+a, atB+b
			view := plan.View{Now: now, Shards: []plan.Shard{{ID: 2, Record: record}}}
			if o.update(&view, callSample{now, map[string]map[uint64]uint64{"a": {2: atA}, "b": {2: atB}}}) {
				polls++
			}
			if node := view.Shards[0].Load.Origin; node != "" && node != record.GetLeaderNodeId() {
				o.took(plan.Step{Kind: plan.KindLead, Shard: 2, Node: node}, now)
				record.LeaderNodeId = node
				moves++
			}
		}
		return [2]int{moves, polls}
	}
	require.Zero(t, run(60, 0, 0), "idle")
	require.Zero(t, run(60, 0, 5), "few calls")
	require.Equal(t, [2]int{0, 2}, run(2, 0, 1000), "a burst")
	require.Zero(t, run(60, 400, 600), "no clear majority")
	require.Equal(t, [2]int{1, 3}, run(4, 100, 900))
	require.Zero(t, run(299, 1000, 0), "the leader must stay for five minutes after a move")
	require.Equal(t, [2]int{1, 0}, run(600, 1000, 0))
	record.LeaderNodeId = "b"
	require.Zero(t, run(299, 1000, 0), "the leader must stay for five minutes after an operator has moved it")
}
