package route_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

func TestNarrowActionsRequireFeatureLevel13(t *testing.T) {
	t.Parallel()
	level := uint32(0)
	kv := route.NewExecutor(route.NewRouter(route.RouterConfig{Local: &oneCommand{}, Level: func() uint32 { return level }}), fakeCatalog{}, nil)
	for _, action := range []tenancy.Action{tenancy.ActionMetrics, tenancy.ActionRateLimitCheck} {
		permissions := tenancy.Permissions{{Actions: action}, {Actions: tenancy.ActionInspect}}
		level = 12
		require.ErrorAs(t, kv.CheckActions(permissions), new(*shards.LevelError))
		level = 13
		require.NoError(t, kv.CheckActions(permissions))
	}
}

// The command for a lock request carries the caller's request ID, limits and permissions, because the state machine enforces them.
func TestLockCommandsCarryTheRequestIDLimitsAndPermissions(t *testing.T) {
	t.Parallel()
	host := &oneCommand{}
	kv := route.NewExecutor(route.NewRouter(route.RouterConfig{Local: host}), fakeCatalog{}, nil)
	ctx := tenancy.NewContext(t.Context(), &tenancy.Principal{
		Tenant: "t", Limits: tenancy.Limits{KeysMax: 3}.WithDefaults(),
		Permissions: tenancy.Permissions{{Actions: tenancy.ActionLock, Prefix: []byte("a/")}, {Actions: tenancy.ActionWrite}},
	})
	_, err := route.Do[proto.Message](ctx, kv, &flotillav1.AcquireLockRequest{Namespace: "default", Name: "a/1", Lease: 7, RequestId: "r"})
	require.Error(t, err)
	call := host.last.GetCall()
	require.Equal(t, "r", call.GetRequestId())
	sent := &flotillav1.AcquireLockRequest{}
	require.NoError(t, proto.Unmarshal(call.GetRequest(), sent))
	require.True(t, proto.Equal(&flotillav1.AcquireLockRequest{Name: "a/1", Lease: 7}, sent), "%v", sent)
	require.True(t, host.last.GetCompared())
	require.EqualValues(t, 3, host.last.GetKeysMax())
	require.Equal(t, machine.OpOf(sent).Level, host.last.GetLevel())
	require.Nil(t, host.last.GetWritable(), "the caller may write every key")
	require.Len(t, host.last.GetTouchable(), len(machine.OnLeases()))
	require.EqualValues(t, machine.OnLeases()[0].ID, host.last.GetTouchable()[0].GetProcedure())
	require.Equal(t, [][]byte{[]byte("a/")}, host.last.GetTouchable()[0].GetNames().GetPrefixes())
	require.Empty(t, host.last.GetTouchable()[1].GetNames().GetPrefixes(), "the caller may not receive from any queue")

	host.last.Reset()
	_, err = route.Do[proto.Message](ctx, kv, &flotillav1.AcquireLockRequest{Name: "b/1", Lease: 7})
	require.ErrorIs(t, err, tenancy.ErrPermissionDenied)
	require.Nil(t, host.last.GetOperation())
}
