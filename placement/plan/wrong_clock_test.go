package plan_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/plan"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

func TestNodeIsMarkedAsDeadAgainIfItsTimeOfDeathIsInTheFuture(t *testing.T) {
	t.Parallel()
	now := time.Now()
	stepsWith := func(deadSince time.Time) []plan.Step {
		node := plan.Node{ID: "a", Since: now, Record: &internalv1.NodeRecord{DeadSinceMs: uint64(deadSince.UnixMilli())}}
		return plan.Plan(plan.View{Now: now, Nodes: []plan.Node{node}}, plan.Policy{}.WithDefaults())
	}
	require.Empty(t, stepsWith(now.Add(time.Second)))
	steps := stepsWith(now.AddDate(1, 0, 0))
	require.Len(t, steps, 1)
	require.Equal(t, plan.KindDead, steps[0].Kind)
}
