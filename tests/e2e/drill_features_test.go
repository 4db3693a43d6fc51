package e2e

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

// drillTTL is longer than the duration of the disaster recovery test, so that the restored leases need no renewals.
const drillTTL = time.Hour

// coordinate acquires a lock, wins an election, registers a service instance and gets a partition of a work group. It holds them all
// until the test ends.
func (d *drill) coordinate(t *testing.T, node *process.Process) {
	t.Helper()
	ctx, shop := t.Context(), clientOf(t, node, d.key).Namespace("default")
	lock := succeeds(shop.Locks.Acquire(ctx, "report", &flotilla.AcquireOptions{TTL: drillTTL}))(t)
	leadership := succeeds(shop.Elections.Campaign(ctx, "scheduler", []byte("first"), &flotilla.CampaignOptions{TTL: drillTTL}))(t)
	instance := flotilla.Instance{Service: "web", ID: "one", Address: "127.0.0.1", Port: 8080}
	succeeds(shop.Registry.Register(ctx, instance, &flotilla.RegisterOptions{TTL: drillTTL}))(t)

	working, stop := context.WithCancel(ctx)
	assigned, ended := make(chan uint64, 1), make(chan error, 1)
	go func() {
		ended <- shop.WorkGroups.Run(working, "shards", &flotilla.WorkOptions{Partitions: 1, Worker: "w", TTL: drillTTL}, func(ctx context.Context, p *flotilla.Partition) error {
			assigned <- p.Token
			<-ctx.Done()
			return nil
		})
	}()
	select {
	case token := <-assigned:
		d.tokens = []uint64{lock.Token(), leadership.Token(), token}
	case err := <-ended:
		require.FailNow(t, "the worker got no partition", "%v", err)
	}
	d.stopWorker = func() {
		stop()
		t.Logf("the worker has stopped: %v", <-ended)
	}
}

// requireCoordination checks that the restore kept the lock, election, service registration and work group partition that
// drill.coordinate acquired. Fencing tokens from before the restore must be rejected, and new tokens must be higher.
func (d *drill) requireCoordination(t *testing.T, node *process.Process) {
	t.Helper()
	ctx, shop := t.Context(), clientOf(t, node, d.key).Namespace("default")
	restored := []uint64{
		succeeds(shop.Locks.Get(ctx, "report"))(t).Holders[0].Token,
		succeeds(shop.Locks.Get(ctx, "scheduler"))(t).Holders[0].Token,
	}
	require.Equal(t, d.tokens[:2], restored)
	require.Len(t, succeeds(shop.WorkGroups.Get(ctx, "shards"))(t).Workers[0].Partitions, 1)
	for i, name := range []string{"report", "scheduler", "shards/0"} {
		_, err := shop.KV.Put(ctx, "fenced", nil, &flotilla.PutOptions{Fence: &flotilla.Fence{Lock: name, Token: d.tokens[i]}})
		require.ErrorIs(t, err, flotilla.ErrFencingTokenStale, name)
	}
	require.Equal(t, 8080, succeeds(shop.Registry.Resolve(ctx, "web", nil))(t)[0].Port)
	_, err := shop.Locks.TryAcquire(ctx, "report", nil)
	require.ErrorIs(t, err, flotilla.ErrLockHeld)
	later := succeeds(shop.Locks.Acquire(ctx, "other", nil))(t)
	require.Greater(t, later.Token(), d.tokens[2]+1_000_000)
	require.NoError(t, later.Release(ctx))
}

// etcdOperator returns a client for etcd users and roles, and the context of an operator who may manage them.
func etcdOperator(t *testing.T, node *process.Process) (pb.AuthClient, context.Context) {
	t.Helper()
	return pb.NewAuthClient(dialEtcd(t, node.Info.EtcdURL)), planeOf(t, node, node, "root", ownerToken(t, node)).ctx
}

// addEtcdUsers adds an etcd user with a role, and writes a key as that user. It also adds a role that is assigned to no user.
func addEtcdUsers(t *testing.T, node *process.Process) {
	t.Helper()
	users, ctx := etcdOperator(t, node)
	succeeds(users.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "alice", Password: "password"}))(t)
	for _, role := range []string{"alice", "spare"} {
		succeeds(users.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: role}))(t)
		succeeds(users.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{
			Name: role, Perm: &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: []byte("/" + role + "/"), RangeEnd: []byte("/" + role + "0")},
		}))(t)
	}
	succeeds(users.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "alice", Role: "alice"}))(t)
	planeOf(t, node, node, "alice", "password").put("/alice/key", "value", 0)
}

func requireEtcdUsers(t *testing.T, node *process.Process) {
	t.Helper()
	users, ctx := etcdOperator(t, node)
	require.Equal(t, []string{"alice"}, succeeds(users.UserGet(ctx, &pb.AuthUserGetRequest{Name: "alice"}))(t).GetRoles())
	require.Equal(t, "/spare/", string(succeeds(users.RoleGet(ctx, &pb.AuthRoleGetRequest{Role: "spare"}))(t).GetPerm()[0].GetKey()))
	alice := planeOf(t, node, node, "alice", "password")
	for _, as := range []context.Context{alice.ctx, ctx} {
		require.Equal(t, "value", string(succeeds(alice.Range(as, &pb.RangeRequest{Key: []byte("/alice/key")}))(t).GetKvs()[0].GetValue()))
	}
	_, err := alice.Put(alice.ctx, &pb.PutRequest{Key: []byte("/spare/key")})
	require.Equal(t, rpctypes.ErrPermissionDenied, rpctypes.Error(err))
}
