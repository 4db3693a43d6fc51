package machine_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
)

func TestOrderOfRowAccessesMattersOnlyBelowLevel13(t *testing.T) {
	t.Parallel()
	run := func(level uint32, overhead int) (history uint64, changes []string) {
		s := newShard(t)
		s.machine.SetOverhead(overhead)
		follow := &internalv1.Command_MoveNamespace{MoveNamespace: &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_FOLLOW}}
		write := &internalv1.Command_Call{Call: &internalv1.Call{Operation: machine.NotesID<<8 | 2}}
		for _, c := range []*internalv1.Command{raise(level), {NamespaceId: 1, Epoch: 1, Operation: follow}, {NamespaceId: 1, Epoch: 1, Operation: write}} {
			require.NoError(t, s.entry(1, c)[0].Err)
		}

		view := s.rows.NewView()
		defer func() { require.NoError(t, view.Close()) }()
		rows := view.Rows(machine.TableChanges, 1, nil, nil)
		for rows.Next() {
			change, err := rows.Value()
			require.NoError(t, err)
			changes = append(changes, string(change))
		}
		require.NoError(t, rows.Close())
		require.Len(t, changes, 3)
		return s.machine.History(), changes
	}
	for level, same := range map[uint32]bool{12: false, 13: true} {
		history, changes := run(level, 0)
		reversedHistory, reversedChanges := run(level, 1)
		require.Equal(t, same, history == reversedHistory, "the history hash at level %d", level)
		require.Equal(t, same, slices.Equal(changes, reversedChanges), "the change log at level %d", level)
	}
}
