package admin

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

func TestOnlyAMinorityOfVotersCanBeDeclaredLost(t *testing.T) {
	t.Parallel()
	const voter = internalv1.ReplicaState_REPLICA_STATE_VOTER
	report := func(node string, state internalv1.ReplicaState, err error) replicaReport {
		return replicaReport{node: node, voter: state == voter, replica: &internalv1.ReplicaRecord{State: state}, err: err}
	}
	for state, allowed := range map[internalv1.ReplicaState]bool{
		voter: false,
		internalv1.ReplicaState_REPLICA_STATE_PROMOTING:   false,
		internalv1.ReplicaState_REPLICA_STATE_REMOVING:    false,
		internalv1.ReplicaState_REPLICA_STATE_CATCHING_UP: true,
	} {
		_, _, err := withoutLost([]replicaReport{
			report("a", voter, nil), report("b", voter, nil), report("c", internalv1.ReplicaState_REPLICA_STATE_CAUGHT_UP, nil),
			report("d", voter, context.DeadlineExceeded), report("e", state, context.DeadlineExceeded),
		}, []string{"d", "e"})
		require.Equal(t, allowed, err == nil, state)
	}
}
