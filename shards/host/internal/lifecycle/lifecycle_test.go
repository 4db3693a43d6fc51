package lifecycle

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTransitionsForEveryStateAndEvent(t *testing.T) {
	t.Parallel()
	events := []Event{LogOpened, OpenedOffline, CaughtUp, EntriesMissing, EntryFailed, StoreFailed, Stop}
	// A dash means that the state does not change.
	table := map[State]string{
		Starting:   "catching-up  offline  serving  lost  halted  damaged  stopped",
		CatchingUp: "-            -        serving  lost  halted  damaged  stopped",
		Serving:    "-            -        -        lost  halted  damaged  stopped",
		Offline:    "-            -        -        -     halted  damaged  stopped",
		Lost:       "-            -        -        -     halted  damaged  -",
		Halted:     "-            -        -        -     -       -        -",
		Damaged:    "-            -        -        -     -       -        -",
		Stopped:    "-            -        -        -     halted  damaged  -",
	}
	require.Len(t, events, int(Stop)+1)
	require.Len(t, table, int(Stopped)+1)
	for state, row := range table {
		var got []string
		for _, event := range events {
			if next := state.After(event); next == state {
				got = append(got, "-")
			} else {
				got = append(got, next.String())
			}
		}
		require.Equal(t, strings.Fields(row), got, state.String())
	}
}

// allowed lists the actions that a replica is permitted to perform.
func allowed(s Status) string {
	var names []string
	for _, action := range []struct {
		name string
		may  bool
	}{
		{"apply", s.State.MayApply()},
		{"vote", s.MayVote()},
		{"lead", s.MayLead()},
		{"name-leader", s.ReportsLeader()},
		{"linearizable", s.MayServeLinearizable()},
		{"serializable", s.MayServeSerializable()},
		{"send", s.MaySendSnapshot(false)},
		{"receive", s.State.MayReceiveSnapshot()},
		{"outvote", s.MayOutvote()},
	} {
		if action.may {
			names = append(names, action.name)
		}
	}
	return strings.Join(names, " ")
}

func TestActionsAllowedInEachReplicaState(t *testing.T) {
	t.Parallel()
	for status, want := range map[Status]string{
		{State: Starting}:   "apply name-leader linearizable serializable send outvote",
		{State: CatchingUp}: "apply vote lead name-leader linearizable serializable send receive outvote",
		{State: Serving}:    "apply vote lead name-leader linearizable serializable send receive outvote",
		{State: Offline}:    "apply name-leader serializable send outvote",
		{State: Lost}:       "apply name-leader send outvote",
		{State: Halted}:     "outvote",
		{State: Stopped}:    "apply name-leader send outvote",

		{State: Damaged, StoreDamaged: true}: "name-leader",
		{State: Serving, StoreDamaged: true}: "apply vote name-leader linearizable serializable receive",
		{State: Serving, Outvoted: true}:     "apply name-leader send receive",
		{State: Serving, Split: true}:        "apply vote lead name-leader serializable send receive outvote",
		{State: Serving, RowsDiffer: true}:   "apply vote lead name-leader linearizable serializable send receive outvote",
		{State: CatchingUp, Yielding: true}:  "apply name-leader linearizable serializable send receive outvote",
		{State: Serving, Stalled: true}:      "apply vote lead linearizable serializable send receive outvote",
		{State: Serving, ShardHalted: true}:  "apply vote lead name-leader send receive outvote",
	} {
		require.Equal(t, want, allowed(status), "%+v", status)
	}
}

func TestSoleVoterMaySendSnapshotsEvenIfItsStoreIsDamaged(t *testing.T) {
	t.Parallel()
	require.True(t, Status{State: Serving, StoreDamaged: true}.MaySendSnapshot(true))
	require.False(t, Status{State: Halted}.MaySendSnapshot(true))
}

func TestDeletingANonEmptyReplicaRequiresAPeerComparisonOrASavedCopy(t *testing.T) {
	t.Parallel()
	for state := range Stopped + 1 {
		require.Equal(t, DeleteNow, Status{State: state}.MayDelete(false))
		require.Equal(t, DeleteAfterComparing, Status{State: state}.MayDelete(true))
		require.Equal(t, DeleteAfterComparing, Status{State: state, Split: true}.MayDelete(true))
		require.Equal(t, DeleteAfterSaving, Status{State: state, Outvoted: true}.MayDelete(false))
		require.Equal(t, DeleteAfterSaving, Status{State: state, RowsDiffer: true}.MayDelete(false))
	}
}
