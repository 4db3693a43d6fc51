package repair

import (
	"testing"

	"github.com/stretchr/testify/require"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

func TestOnlyAReplicaThatIsBeingRemovedMayLackItsLog(t *testing.T) {
	t.Parallel()
	placed := &internalv1.PlacementRecord{NextReplicaId: 4, Replicas: []*internalv1.ReplicaRecord{
		{ReplicaId: 2, State: internalv1.ReplicaState_REPLICA_STATE_REMOVING},
		{ReplicaId: 3, State: internalv1.ReplicaState_REPLICA_STATE_VOTER},
	}}
	require.True(t, isLeaving(placed, 1), "removed")
	require.True(t, isLeaving(placed, 2), "being removed")
	require.False(t, isLeaving(placed, 3), "a voter")
	require.False(t, isLeaving(placed, 4), "added after the record was saved")
	require.False(t, isLeaving(nil, 1), "no record")
}
