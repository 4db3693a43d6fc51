package placement_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/plan"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// upgrading is a test cluster of the two nodes n1 and n2, at feature level 1.
type upgrading struct {
	*joiners
	steering *placement.Steering
}

func newUpgrading(t *testing.T) *upgrading {
	t.Helper()
	j := newJoiners(t)
	j.join(joining("b", "n2", "boot"))
	return &upgrading{j, placement.NewSteering(j.catalog, nil, time.Now)}
}

// restart rejoins a node with a version that supports the given feature level.
func (u *upgrading) restart(name string, level uint32) {
	u.t.Helper()
	delete(u.hellos, name+":1")
	req := joining(map[string]string{"n1": nodeID(1), "n2": "b"}[name], name, "boot")
	req.Node.Level = level
	u.join(req)
}

func (u *upgrading) hold() {
	u.t.Helper()
	placed, err := u.catalog.HoldUpgrade(u.t.Context(), "")
	require.NoError(u.t, err)
	require.True(u.t, placed)
}

func (u *upgrading) finalize(own, expected uint32) (changed bool, err error) {
	return u.steering.FinalizeUpgrade(u.t.Context(), plan.Policy{}, own, expected)
}

func (u *upgrading) state(own uint32) placement.Upgrade {
	u.t.Helper()
	state, err := u.steering.Upgrade(u.t.Context(), plan.Policy{}, own)
	require.NoError(u.t, err)
	return state
}

// raises reports whether the planner would raise the feature level. The given function can modify the planner's view first.
func (u *upgrading) raises(edit func(*plan.View)) bool {
	u.t.Helper()
	records, err := u.catalog.Records(u.t.Context())
	require.NoError(u.t, err)
	view := placement.ViewOf(records, time.Now())
	edit(&view)
	for _, step := range plan.Plan(view, plan.Policy{}) {
		if step.Kind == plan.KindLevel {
			return true
		}
	}
	return false
}

func TestUpgradeHoldPinsTheFeatureLevel(t *testing.T) {
	t.Parallel()
	u := newUpgrading(t)
	u.restart("n1", 2)
	u.hold()
	u.restart("n2", 2)
	require.False(t, u.raises(func(*plan.View) {}))
	require.False(t, u.raises(func(v *plan.View) { v.LevelHeld = false }), "U1: a version that ignores the hold does not raise it either")
	require.False(t, u.raises(func(v *plan.View) {
		for _, n := range v.Nodes {
			n.Record.Level = 2
		}
	}), "the records of versions that ignore the hold do not override it")
	state := u.state(2)
	require.Equal(t, []uint32{1, 2}, []uint32{state.Level, state.Target})
	require.Empty(t, state.Blocking)

	u.restart("n1", 1)
	require.Equal(t, []string{"n1"}, u.state(1).Blocking, "n1 was downgraded")
	require.NotNil(t, u.state(1).Hold)
}

func TestFeatureLevelRisesOnceTheUpgradeIsNoLongerOnHold(t *testing.T) {
	t.Parallel()
	u := newUpgrading(t)
	u.hold()
	changed, err := u.finalize(1, 0)
	require.NoError(t, err)
	require.True(t, changed, "the hold is released")
	u.restart("n1", 2)
	require.False(t, u.raises(func(*plan.View) {}))
	u.restart("n2", 2)
	require.True(t, u.raises(func(*plan.View) {}))
}

func TestFinalizeUpgrade(t *testing.T) {
	t.Parallel()
	u := newUpgrading(t)
	u.hold()
	_, err := u.finalize(2, 0)
	require.ErrorContains(t, err, "not supported by the version on n1, n2", "this node's record does not show its new version yet")

	u.restart("n1", 2)
	_, err = u.finalize(2, 0)
	require.ErrorContains(t, err, "feature level 2 is not supported by the version on n2")
	u.restart("n2", 2)
	_, err = u.finalize(2, 1)
	require.ErrorContains(t, err, "the target feature level is 2, not 1")
	require.NotNil(t, u.state(2).Hold)

	for _, want := range []bool{true, false} {
		changed, err := u.finalize(2, 2)
		require.NoError(t, err)
		require.Equal(t, want, changed)
	}

	state := u.state(2)
	require.EqualValues(t, 2, state.Level)
	require.Nil(t, state.Hold)
	for _, n := range state.Nodes {
		require.EqualValues(t, 2, n.Record.GetLevel())
		require.Zero(t, n.Record.GetSupportedLevel())
	}
	u.refused(joining("c", "n3", "boot"), true, "upgrade the node")
}

func TestDeadNodeBlocksFinalizingUntilItIsReplaced(t *testing.T) {
	t.Parallel()
	u := newUpgrading(t)
	u.hold()
	u.restart("n1", 2)
	deadFor := func(d time.Duration) {
		require.NoError(t, u.catalog.ChangeRecords(t.Context(), func(records *cluster.Records, change *cluster.Change) (string, string, error) {
			change.PutNode("b", &internalv1.NodeRecord{Name: "n2", Level: 1, DeadSinceMs: uint64(time.Now().Add(-d).UnixMilli())})
			return "n2", "dead", nil
		}))
	}
	deadFor(0)
	require.Equal(t, []string{"n2"}, u.state(2).Blocking)
	deadFor(time.Hour)
	changed, err := u.finalize(2, 2)
	require.NoError(t, err)
	require.True(t, changed)
}
