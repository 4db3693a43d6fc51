package conformance

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

// TestEtcdServerIsMirroredIntoANamespace mirrors an etcd server into a namespace during writes. Meanwhile, the Flotilla node is killed
// and the mirroring is restarted. The server and the namespace must end up with the same data, and mirroring in reverse must work.
func TestEtcdServerIsMirroredIntoANamespace(t *testing.T) {
	t.Parallel()
	cluster, ctx := process.NewCluster(t, 1), t.Context()
	require.NoError(t, cluster.Client(t, 0).CreateNamespaces(ctx, "target"))
	source := startEtcd(t)
	target := side{endpoint: cluster.EtcdEndpoints()[0], user: cluster.Info.Tenant + "/target", password: cluster.Info.APIKey}
	from, to := source.connect(t), target.connect(t)
	w := &writer{Rand: rand.New(rand.NewPCG(process.Seed(t), 1)), to: []*clientv3.Client{from}}
	w.write(ctx, t, 200)
	home := cluster.Home.With("FLOTILLA_API_URL="+cluster.Info.APIURL, "FLOTILLA_API_KEY="+cluster.Info.APIKey, "FLOTILLA_NAMESPACE=target")
	mirror := func(args ...string) *process.Command {
		return home.Launch(t, append([]string{"etcd", "mirror", source.endpoint}, args...)...)
	}
	first := mirror()
	first.Await(t, "follows it")
	w.write(ctx, t, 100)
	cluster.Nodes[0].Kill(t)
	w.write(ctx, t, 100)
	cluster.Nodes[0].Start(t)
	w.write(ctx, t, 100)
	require.Zero(t, first.End(t))
	first.Await(t, "both sides are the same")
	requireSameKeys(t, from, to)

	w.write(ctx, t, 100) // the mirror is not running
	refused := home.Run(t, "etcd", "mirror", source.endpoint)
	require.Equal(t, 2, refused.Code)
	require.Contains(t, refused.Stderr, "--overwrite")
	compared := home.Run(t, "etcd", "compare", source.endpoint)
	require.Equal(t, 1, compared.Code, compared.Stdout)
	second := mirror("--overwrite")
	second.Await(t, "follows it")
	compared = home.Run(t, "etcd", "compare", source.endpoint)
	require.Zero(t, compared.Code, compared.Stdout)
	require.Zero(t, second.End(t))

	back := mirror("--back")
	back.Await(t, "follows it")
	w.to = []*clientv3.Client{to}
	w.write(ctx, t, 200)
	lease, err := to.Grant(ctx, 3)
	require.NoError(t, err)
	_, err = to.Put(ctx, "short", "", clientv3.WithLease(lease.ID))
	require.NoError(t, err)
	kept, err := to.KeepAlive(ctx, lease.ID)
	require.NoError(t, err)
	for began := time.Now(); time.Since(began) < 5*time.Second; { // longer than the lease's TTL
		require.NotNil(t, <-kept)
	}
	require.Zero(t, back.End(t))
	requireSameKeys(t, from, to)
	info, err := from.TimeToLive(ctx, lease.ID, clientv3.WithAttachedKeys())
	require.NoError(t, err)
	require.Len(t, info.Keys, 1)
}

// TestEtcdPrefixIsMirroredIntoANamespace uses credentials that allow only the mirrored prefix on both servers.
func TestEtcdPrefixIsMirroredIntoANamespace(t *testing.T) {
	t.Parallel()
	node, source, ctx := startFlotilla(t), startEtcd(t), t.Context()
	from := source.connect(t)
	for _, key := range []string{"a/x", "b/x"} {
		lease, err := from.Grant(ctx, 600)
		require.NoError(t, err)
		_, err = from.Put(ctx, key, "", clientv3.WithLease(lease.ID))
		require.NoError(t, err)
	}
	for _, user := range []string{"root", "team"} {
		_, err := from.RoleAdd(ctx, user)
		require.NoError(t, err)
		_, err = from.UserAdd(ctx, user, "secret")
		require.NoError(t, err)
		_, err = from.UserGrantRole(ctx, user, user)
		require.NoError(t, err)
	}
	_, err := from.RoleGrantPermission(ctx, "team", "a/", "a0", clientv3.PermissionType(clientv3.PermReadWrite))
	require.NoError(t, err)
	_, err = from.AuthEnable(ctx)
	require.NoError(t, err)
	client := node.Client(t)
	_, key, err := client.CreateAPIKey(ctx, flotilla.APIKeySpec{Permissions: []*flotilla.Permission{
		{Actions: []flotillav1.Action{flotilla.ActionRead, flotilla.ActionWrite, flotilla.ActionWatch}, Namespace: "default", Prefix: []byte("a/")},
		{Actions: []flotillav1.Action{flotilla.ActionLease}, Namespace: "default"},
	}})
	require.NoError(t, err)
	home := node.Home.With("FLOTILLA_API_URL="+node.Info.APIURL, "FLOTILLA_API_KEY="+key, "ETCDCTL_USER=team:secret")
	mirror := home.Launch(t, "etcd", "mirror", source.endpoint, "--prefix", "a/")
	mirror.Await(t, "follows it")
	require.Zero(t, mirror.End(t))
	compared := home.Run(t, "etcd", "compare", source.endpoint, "--prefix", "a/")
	require.Zero(t, compared.Code, compared.Stderr)
	require.Contains(t, compared.Stdout, "1 keys")
	leases := 0
	for _, err := range client.Namespace("default").Leases.List(ctx) {
		require.NoError(t, err)
		leases++
	}
	require.Equal(t, 1, leases, "the lease of a key outside the prefix must not be mirrored")
}

// requireSameKeys compares keys with their values and leases.
func requireSameKeys(t *testing.T, a, b *clientv3.Client) {
	t.Helper()
	type key struct {
		key, value string
		lease      int64
	}
	var all [2][]key
	for i, c := range []*clientv3.Client{a, b} {
		found, err := c.Get(callContext(t), "", clientv3.WithPrefix())
		require.NoError(t, err)
		for _, kv := range found.Kvs {
			all[i] = append(all[i], key{string(kv.Key), string(kv.Value), kv.Lease})
		}
	}
	require.Equal(t, all[0], all[1])
}
