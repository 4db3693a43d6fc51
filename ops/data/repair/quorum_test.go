package repair

import (
	"errors"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

func TestRepairRequiresAHealthyQuorumOnOtherNodes(t *testing.T) {
	t.Parallel()
	for replicas, repairable := range map[string]bool{
		"":                                                      false,
		"self:VOTER":                                            false,
		"self:VOTER good:CAUGHT_UP":                             false,
		"self:CAUGHT_UP good:VOTER":                             true,
		"self:CAUGHT_UP bad:VOTER":                              false,
		"self:VOTER good:VOTER":                                 false,
		"self:VOTER good:VOTER good:VOTER":                      true,
		"self:VOTER good:VOTER bad:VOTER":                       false,
		"self:VOTER good:VOTER good:REMOVING":                   false,
		"self:VOTER good:VOTER good:VOTER good:PROMOTING":       false,
		"self:VOTER good:VOTER good:VOTER bad:CATCHING_UP":      true,
		"self:VOTER good:VOTER good:VOTER good:VOTER bad:VOTER": true,
		"self:VOTER good:VOTER good:VOTER bad:VOTER bad:VOTER":  false,
	} {
		placed := &internalv1.PlacementRecord{}
		for replica := range strings.FieldsSeq(replicas) {
			node, state, _ := strings.Cut(replica, ":")
			placed.Replicas = append(placed.Replicas, &internalv1.ReplicaRecord{NodeId: node, State: internalv1.ReplicaState(internalv1.ReplicaState_value["REPLICA_STATE_"+state])})
		}
		err := checkQuorum(&internalv1.Directory{Placements: map[uint64]*internalv1.PlacementRecord{2: placed}}, 2, "self", func(node string) error {
			if node == "bad" {
				return errors.New("damaged")
			}
			return nil
		})
		require.Equal(t, repairable, err == nil, "%s: %v", replicas, err)
	}
}
