package route_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// oneCommand is a fake host that records the last command that it received, and fails every command with ErrPermissionDenied.
type oneCommand struct {
	fakeHost
	last   internalv1.Command
	weight int
	frees  bool
}

func (h *oneCommand) Submit(_ shards.ShardID, call *shards.Call) error {
	h.last.Reset()
	h.weight, h.frees = call.Weight, call.FreesSpace
	if err := proto.Unmarshal(call.Command, &h.last); err != nil {
		return err
	}
	call.Take()
	call.Done(machine.Result{Err: tenancy.ErrPermissionDenied}) // any result completes the call
	return nil
}

func TestCommandsCarryTheStorageLimit(t *testing.T) {
	t.Parallel()
	limited := tenancy.Limits{KeysMax: 3, StoredBytesMax: 40}.WithDefaults()
	for name, c := range map[string]struct {
		limits  tenancy.Limits
		request route.Request
		bounded bool
	}{
		"put":             {limited, &flotillav1.PutRequest{Key: []byte("k")}, true},
		"transaction":     {limited, &flotillav1.TxnRequest{RequestId: "r"}, true},
		"delete":          {limited, deleteOf("k"), false},
		"compact":         {limited, &flotillav1.CompactRequest{Revision: 1}, false},
		"without a limit": {tenancy.Limits{}.WithDefaults(), &flotillav1.PutRequest{Key: []byte("k")}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			host := &oneCommand{}
			kv := route.NewExecutor(route.NewRouter(route.RouterConfig{Local: host, Level: func() uint32 { return machine.LevelServing }}), fakeCatalog{}, nil)
			ctx := tenancy.NewContext(t.Context(), &tenancy.Principal{Tenant: "t", Permissions: tenancy.FullAccess(), Limits: c.limits})
			_, err := route.Do[proto.Message](ctx, kv, c.request)
			require.ErrorIs(t, err, tenancy.ErrPermissionDenied)
			require.EqualValues(t, 1024, host.last.GetNamespaceId())
			keys, bytes := uint64(0), uint64(0)
			if c.bounded {
				keys, bytes = 3, 40
			}
			require.Equal(t, keys, host.last.GetKeysMax())
			require.Equal(t, bytes, host.last.GetStoredBytesMax())
		})
	}
}

// Write commands carry the tenant's history retention setting, unless the setting has its default value. Revoking a lease counts as a
// write, because it deletes keys.
func TestWriteCommandsCarryTheHistoryRetentionSetting(t *testing.T) {
	t.Parallel()
	day := tenancy.Limits{HistorySeconds: 86_400}.WithDefaults()
	put := func() *flotillav1.PutRequest { return &flotillav1.PutRequest{Key: []byte("k")} }
	for name, c := range map[string]struct {
		limits  tenancy.Limits
		request route.Request
		seconds uint64
	}{
		"put":         {day, put(), 86_400},
		"delete":      {day, deleteOf("k"), 86_400},
		"transaction": {day, &flotillav1.TxnRequest{RequestId: "r"}, 86_400},
		"revocation":  {day, &flotillav1.RevokeLeaseRequest{Id: 7}, 86_400},
		"compaction":  {day, &flotillav1.CompactRequest{Revision: 1}, 0},
		"an hour":     {tenancy.Limits{}.WithDefaults(), put(), 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			host := &oneCommand{}
			kv := route.NewExecutor(route.NewRouter(route.RouterConfig{Local: host, Level: func() uint32 { return machine.LevelServing }}), fakeCatalog{}, nil)
			ctx := tenancy.NewContext(t.Context(), &tenancy.Principal{Tenant: "t", Permissions: tenancy.FullAccess(), Limits: c.limits})
			_, err := route.Do[proto.Message](ctx, kv, c.request)
			require.ErrorIs(t, err, tenancy.ErrPermissionDenied)
			require.Equal(t, c.seconds, host.last.GetHistorySeconds())
		})
	}
}

func deleteOf(key string) *flotillav1.DeleteRequest {
	return &flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Key{Key: []byte(key)}}
}

// If a node rejects a command because it has not yet seen the cluster's new feature level, the command is retried. A command that requires
// a level above the cluster's fails immediately.
func TestCommandsAreRetriedWhileANodeLagsBehindTheFeatureLevel(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		needs uint32
		again bool
	}{"known to this node": {2, true}, "known to none": {3, false}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				f := newFleet()
				failed := 0
				f.fail["n2"] = func() error {
					if failed++; failed == 3 {
						f.fail["n2"] = nil
					}
					return &shards.LevelError{Needs: c.needs, Has: 1}
				}
				r := route.NewRouter(route.RouterConfig{
					NodeID: "n1", Local: localNode{f}, Remote: otherNodes{f}, Directory: f, Level: func() uint32 { return 2 },
				})
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				_, err := r.Propose(ctx, 2, "t", putOf(""))
				if c.again {
					require.NoError(t, err)
					require.Equal(t, 3, failed)
					return
				}
				require.ErrorAs(t, err, new(*shards.LevelError))
				require.Equal(t, 1, failed)
			})
		})
	}
}

func TestCommandsCarryTheirTenantsSchedulingWeight(t *testing.T) {
	t.Parallel()
	host := &oneCommand{}
	router := route.NewRouter(route.RouterConfig{Local: host})
	kv := route.NewExecutor(router, fakeCatalog{}, nil)
	for set, want := range map[int]int{0: 1, 1: 1, 5: 5} {
		ctx := tenancy.NewContext(t.Context(), &tenancy.Principal{
			Tenant: "t", Permissions: tenancy.FullAccess(), Limits: tenancy.Limits{}.WithDefaults(), Weight: set,
		})
		_, err := route.Do[proto.Message](ctx, kv, &flotillav1.PutRequest{Key: []byte("k")})
		require.ErrorIs(t, err, tenancy.ErrPermissionDenied)
		require.Equal(t, want, host.weight)

		host.weight = -1
		p := kv.NewPipeline(time.Second, func(*flotillav1.Operation, proto.Message, error) {}, func(context.Context) error { return nil })
		p.Start(ctx, []*flotillav1.Operation{put(1, "a")})
		p.Wait()
		require.Equal(t, want, host.weight)

		_, err = router.Propose(ctx, 2, tenancy.SystemTenant, putOf(""))
		require.ErrorIs(t, err, tenancy.ErrPermissionDenied)
		require.Zero(t, host.weight, "system commands do not use the calling tenant's weight")
	}
}

// A pipelined lock release must be marked as freeing space, because a node with a nearly full disk accepts only such commands.
func TestPipelinedLockReleaseIsMarkedAsFreeingSpace(t *testing.T) {
	t.Parallel()
	host := &oneCommand{}
	release, err := anypb.New(&flotillav1.ReleaseLockRequest{Name: "a", Token: 1})
	require.NoError(t, err)
	pipeline := route.NewExecutor(route.NewRouter(route.RouterConfig{Local: host}), fakeCatalog{}, nil).
		NewPipeline(time.Minute, func(*flotillav1.Operation, proto.Message, error) {}, nil)
	pipeline.Start(asTenant(t.Context(), tenancy.FullAccess()), []*flotillav1.Operation{{Operation: &flotillav1.Operation_Call{Call: release}}})
	pipeline.Wait()
	require.True(t, host.frees)
}
