package machine_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/store"
)

// A namespace's ID determines its first revision. The stored state must not depend on whether the replica has restarted, even if the
// namespace moves to another shard and returns.
func TestNamespaceIDDeterminesTheFirstRevision(t *testing.T) {
	t.Parallel()
	const id = machine.FirstMoment + 7
	run := func(restarts bool) store.Hash {
		s := levelled(t)
		do := func(command *internalv1.Command) machine.Result {
			if restarts {
				s.load()
			}
			result := s.entry(1, command)[0]
			require.NoError(t, result.Err)
			return result
		}
		require.EqualValues(t, id*machine.RevisionsPerMS+1, revision(t, do(put(id, 1, "k", "v", ""))))
		require.EqualValues(t, 2, revision(t, do(put(machine.FirstMoment-1, 1, "k", "v", ""))))
		for more := true; more; {
			more = dropped(t, do(&internalv1.Command{NamespaceId: id, Epoch: 2, Operation: &internalv1.Command_DropNamespaceSlice{
				DropNamespaceSlice: &internalv1.DropNamespaceSlice{RowsMax: 10, Moved: true},
			}})).GetMore()
		}
		do(&internalv1.Command{NamespaceId: id, Epoch: 3, Operation: &internalv1.Command_MoveNamespace{
			MoveNamespace: &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_RECEIVE},
		}})
		return s.hash()
	}
	require.Equal(t, run(false), run(true))
}
