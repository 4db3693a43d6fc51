package isolation

import (
	"testing"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// TestLookingUpTheShardsOfSeveralNamespacesMatchesSeparateLookups looks up the shards of several namespaces in one call. The result must
// match separate lookups, and must include no other shards.
func TestLookingUpTheShardsOfSeveralNamespacesMatchesSeparateLookups(t *testing.T) {
	t.Parallel()
	name, operator := newTenant(t).name, admin(shared.owner)
	byName, shards := map[string]uint64{}, map[uint64]bool{}
	for _, namespace := range []string{"default", "other"} {
		one, err := operator.GetPlacement(t.Context(), &adminv1.GetPlacementRequest{Tenant: name, Namespace: namespace})
		require.NoError(t, err)
		require.Len(t, one.GetShards(), 1)
		byName[namespace] = one.GetShards()[0].GetId()
		shards[byName[namespace]] = true
	}
	all, err := operator.GetPlacement(t.Context(), &adminv1.GetPlacementRequest{Tenant: name, Namespaces: []string{"default", "gone", "other"}})
	require.NoError(t, err)
	require.Equal(t, byName, all.GetNamespaceShards())
	require.Len(t, all.GetShards(), len(shards))

	none, err := operator.GetPlacement(t.Context(), &adminv1.GetPlacementRequest{Tenant: name, Namespaces: []string{"gone"}})
	require.NoError(t, err)
	require.Empty(t, none.GetShards())

	for _, wrong := range []*adminv1.GetPlacementRequest{
		{Namespaces: []string{"default"}},
		{Tenant: name, Namespace: "default", Namespaces: []string{"other"}},
		{Tenant: name, Namespaces: make([]string, 101)},
	} {
		_, err := operator.GetPlacement(t.Context(), wrong)
		require.Equal(t, connect.CodeInvalidArgument, connect.CodeOf(err), "%v: %v", wrong, err)
	}
}
