package etcd_test

import (
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/backups"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// TestKamajiTeardownLeavesNoData replays the etcd calls with which Kamaji, a manager of hosted Kubernetes control planes, creates and
// deletes control planes. No catalog records or rows may remain.
func TestKamajiTeardownLeavesNoData(t *testing.T) {
	t.Parallel()
	planes := 12
	if os.Getenv("FLOTILLA_SLOW_TESTS") != "" {
		planes = 100
	}
	p, ctx := newPlatform(t), t.Context()
	before := p.records()
	names := func(i int) (user, schema string) {
		forms := []string{"default_my-cluster_%d", "f647f1f5-3ea2-42a0-9475-7fc1bace3%03d", "default_my_cluster_%d", "flotilla-" + strings.Repeat("x", 100) + "%d"}
		user = fmt.Sprintf(forms[i%len(forms)], i/len(forms))
		if i%5 == 0 {
			return user, fmt.Sprint("schema_", i)
		}
		return user, user
	}
	var routes []namespaces.Route
	for i := range planes {
		user, schema := names(i)
		p.root.setUp(t, user, schema)
		plane, key := p.connect(user), "/"+schema+"/pods/a"
		lease, err := plane.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 3600})
		require.NoError(t, err)
		must(t)(plane.Put(ctx, &pb.PutRequest{Key: []byte(key), Lease: lease.GetID()}))
		require.ErrorIs(t, plane.put(t, "/other/pods/a"), rpctypes.ErrGRPCPermissionDenied)
		require.Equal(t, []string{key}, p.root.keys(t, "/"+schema+"/"))
		require.NoError(t, p.connectTo(p.leasesPort, mainHost, user).put(t, key))

		tenant := p.tenantOf(user)
		require.Equal(t, "etcd user "+user, tenant.Description)
		onShards := make(map[shards.ShardID]bool)
		for _, namespace := range []string{"default", "events", "leases"} {
			route, err := p.catalog.Route(ctx, tenant.ID, namespace)
			require.NoError(t, err)
			routes, onShards[route.Shard] = append(routes, route), true
		}
		require.Len(t, onShards, 3, "each namespace has a shard of its own")
	}
	users, err := p.root.UserList(ctx, &pb.AuthUserListRequest{})
	require.NoError(t, err)
	require.Len(t, users.GetUsers(), planes)
	require.GreaterOrEqual(t, p.rows(routes), 2*planes)

	for i := range planes {
		user, schema := names(i)
		p.root.tearDown(t, user, schema, i)
		require.ErrorIs(t, p.connect(user).put(t, "/"+schema+"/a"), rpctypes.ErrGRPCAuthFailed)
	}
	p.purge()
	require.Equal(t, before, p.records())
	require.Zero(t, p.rows(routes))
}

// records lists the catalog's keys. It omits the records that outlive a deleted tenant: the audit log, the data for the tenant's last
// bill, and the record of its revoked API key, which is kept for one minute.
func (p *platform) records() (keys []string) {
	p.t.Helper()
	for request := (&flotillav1.RangeRequest{Keys: &flotillav1.KeyRange{}, KeysOnly: true}); ; {
		answer, err := p.host.Query(p.t.Context(), shards.SystemShard, tenancy.SystemNamespace, shards.Linearizable, request)
		require.NoError(p.t, err)
		page, ok := answer.(*flotillav1.RangeResponse)
		require.True(p.t, ok)
		for _, kv := range page.GetKvs() {
			if kind, _, _ := strings.Cut(string(kv.GetKey()), "/"); !slices.Contains([]string{"audit", "tenant-audit", "removed-tenants", "usage-ends", "ended-keys", "etcd-revoked"}, kind) {
				keys = append(keys, string(kv.GetKey()))
			}
		}
		if !page.GetMore() {
			return keys
		}
		request.Keys.Start = page.GetNextKey()
	}
}

type iterator interface {
	Next() bool
	Close() error
}

// rows counts the namespaces' stored rows, except the tombstone that rejects late commands for a deleted namespace.
func (p *platform) rows(routes []namespaces.Route) (rows int) {
	p.t.Helper()
	for _, route := range routes {
		view := p.store.Shard(uint64(route.Shard)).NewView()
		count := func(it iterator) error {
			for it.Next() {
				rows++
			}
			return it.Close()
		}
		keys := view.Namespace(route.Namespace)
		err := errors.Join(count(keys.Versions(nil, nil, math.MaxInt64, false)), count(keys.Events(1, 0)))
		for table := machine.TableEvents + 1; table <= machine.TableChanges; table++ {
			err = errors.Join(err, count(view.Rows(table, route.Namespace, nil, nil)))
		}
		require.NoError(p.t, errors.Join(err, view.Close()))
	}
	return rows
}

// purge removes the data of deleted namespaces, as the background reaper would.
func (p *platform) purge() {
	p.t.Helper()
	ctx := p.t.Context()
	deleted, _, err := p.catalog.ListTenants(ctx, "", 1000)
	require.NoError(p.t, err)
	for _, tenant := range deleted {
		if tenant.PurgeTime.After(time.Now()) { // end its grace period
			must(p.t)(p.catalog.ResumeTenant(ctx, tenant.ID))
			must(p.t)(p.catalog.DeleteTenant(ctx, tenant.ID, 0))
		}
	}
	due, err := p.catalog.DueTenants(ctx, 0)
	require.NoError(p.t, err)
	for _, tenant := range due {
		for done := false; !done; {
			done, err = p.catalog.EraseTenant(ctx, tenant)
			require.NoError(p.t, err)
		}
	}
	purges, err := p.catalog.Purges(ctx, 0)
	require.NoError(p.t, err)
	for _, purge := range purges {
		for more := true; more; {
			more, err = p.catalog.DropSlice(ctx, purge, 2000)
			require.NoError(p.t, err)
		}
		require.NoError(p.t, p.catalog.Purged(ctx, purge))
	}
}

// TestKamajiMigrates copies a Kubernetes control plane's keys as the root user, before the control plane's own user and role exist.
// Kamaji, a manager of hosted control planes, does the same during a migration.
func TestKamajiMigrates(t *testing.T) {
	t.Parallel()
	p := newPlatform(t)
	before := p.records()
	for user, schema := range map[string]string{"default_a": "default_a", "alice": "default_b"} {
		prefix := "/" + schema + "/"
		require.Empty(t, p.root.keys(t, prefix))
		require.Equal(t, before, p.records(), "a read creates nothing")
		require.NoError(t, p.root.put(t, prefix+"pods/a"))
		require.NoError(t, p.root.put(t, prefix+"pods/b"))
		require.ErrorIs(t, p.connect(schema).put(t, prefix+"c"), rpctypes.ErrGRPCAuthFailed, "there is no user yet")
		p.root.setUp(t, user, schema)
		require.Equal(t, []string{prefix + "pods/a", prefix + "pods/b"}, p.connect(user).keys(t, prefix))
		p.root.tearDown(t, user, schema, 0)
		p.purge()
		require.Equal(t, before, p.records())
	}
}

// TestKamajiDeletesManyKeys deletes a prefix as root. The prefix has so many keys that the server splits the deletion into several
// revisions.
func TestKamajiDeletesManyKeys(t *testing.T) {
	t.Parallel()
	const txns, puts = 81, 128
	p := newPlatform(t)
	p.root.setUp(t, "big", "big")
	plane := p.connect("big")
	for i := range txns {
		txn := &pb.TxnRequest{}
		for j := range puts {
			txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: fmt.Appendf(nil, "/big/%d/%d", i, j)}}})
		}
		require.Eventually(t, func() bool { return errorOf(plane.Txn(t.Context(), txn)) == nil }, waitMax, pollEvery, "the write succeeds once the rate limit allows it")
	}
	last, err := plane.Put(t.Context(), &pb.PutRequest{Key: []byte("/big/0/0")})
	require.NoError(t, err)
	key, end := rangeOf("/big/")
	deleted, err := p.root.DeleteRange(t.Context(), &pb.DeleteRangeRequest{Key: key, RangeEnd: end})
	require.NoError(t, err)
	require.EqualValues(t, txns*puts, deleted.GetDeleted())
	require.Greater(t, deleted.GetHeader().GetRevision(), last.GetHeader().GetRevision()+1, "it took several revisions")
	require.Empty(t, p.root.keys(t, "/big/"))
	entries, _, err := p.catalog.ListAudit(t.Context(), audit.Filter{Actor: "operator:kamaji", Limit: 10})
	require.NoError(t, err)
	entries = slices.DeleteFunc(entries, func(e *adminv1.AuditEntry) bool { return e.GetAct() != "etcd.KV.DeleteRange" })
	require.Len(t, entries, 1)
	require.Contains(t, entries[0].GetDetail(), "/big/")
}

// TestUserIsRestoredWithItsTenant restores an etcd user's tenant on another cluster. This must work even if Kamaji, a manager of hosted
// Kubernetes control planes, has already created the user there.
func TestUserIsRestoredWithItsTenant(t *testing.T) {
	t.Parallel()
	from, to, ctx := newPlatform(t), newPlatform(t), t.Context()
	from.root.setUp(t, "default_a", "schema")
	id := from.tenantOf("default_a").ID
	state, _, err := from.catalog.ExportTenant(ctx, id)
	require.NoError(t, err)
	restore := backups.TenantRestore{ID: id, Backup: state, Digest: []byte("one"), Keys: state.GetApiKeys()}
	before := to.records()
	for _, addedAgain := range []bool{false, true} {
		if addedAgain {
			to.root.setUp(t, "default_a", "other")
			copied := restore
			copied.ID = "copy"
			require.ErrorContains(t, errorOf(to.catalog.BeginTenantRestore(ctx, copied, false)), "belongs to the tenant "+string(id))
		}
		must(t)(to.catalog.BeginTenantRestore(ctx, restore, false))
		if !addedAgain {
			must(t)(to.catalog.CreateNamespaces(ctx, id, []string{"default"}, tenancy.Limits{}.WithDefaults()))
		}
		require.NoError(t, to.catalog.EndTenantRestore(ctx, restore))
		require.NoError(t, to.connect("default_a").put(t, "/schema/a"))
		require.Equal(t, []string{"/schema/a"}, to.root.keys(t, "/schema/"))
		require.EqualValues(t, 1, to.tenantOf("default_a").APIKeys)
		to.root.tearDown(t, "default_a", "schema", 0)
		to.purge()
		require.Equal(t, before, to.records())
	}
}

// TestDeletingAUserOrItsTenant deletes the etcd user "acme", or the tenant that was created for it. An unrelated tenant that is also named
// "acme" must be unaffected.
func TestDeletingAUserOrItsTenant(t *testing.T) {
	t.Parallel()
	p, ctx := newPlatform(t), t.Context()
	key := p.newTenant("acme")
	before := p.records()
	require.ErrorIs(t, errorOf(p.root.UserDelete(ctx, &pb.AuthUserDeleteRequest{Name: "acme"})), rpctypes.ErrGRPCUserNotFound)
	for _, suffix := range []string{"", "-1", "-2"} { // the user name can be reused immediately after the deletion
		p.root.setUp(t, "acme", "acme")
		require.EqualValues(t, "acme-822b33ad87c1"+suffix, p.tenantOf("acme").ID)
		p.root.tearDown(t, "acme", "acme", 0)
	}
	p.root.setUp(t, "acme", "acme")
	must(t)(p.catalog.DeleteTenant(ctx, p.tenantOf("acme").ID, 0))
	require.ErrorIs(t, p.connect("acme").put(t, "/acme/a"), rpctypes.ErrGRPCPermissionDenied)
	p.purge()
	require.Equal(t, before, p.records())
	must(t)(p.connect("").Put(as(ctx, key), &pb.PutRequest{Key: []byte("k")}))
}

func TestTenantOfADeletedUserCanBeResumedForSevenDays(t *testing.T) {
	t.Parallel()
	p, ctx := newPlatform(t), t.Context()
	const long = "flotilla-user-whose-name-is-longer-than-the-longest-name-of-a-tenant"
	for _, user := range []string{"ann", long} {
		var tenants []tenancy.TenantID
		for range 4 {
			p.root.setUp(t, user, "app")
			require.Empty(t, p.connect(user).keys(t, "/app/"), "a new user starts empty")
			require.NoError(t, p.connect(user).put(t, "/app/key"))
			tenants = append(tenants, p.tenantOf(user).ID)
			must(t)(p.root.RoleDelete(ctx, &pb.AuthRoleDeleteRequest{Role: "app"}))
			must(t)(p.root.UserDelete(ctx, &pb.AuthUserDeleteRequest{Name: user}))
		}
		for _, id := range tenants {
			require.NoError(t, tenancy.ValidateTenant(id))
			tenant, err := p.catalog.Tenant(ctx, id)
			require.NoError(t, err)
			require.WithinDuration(t, time.Now().Add(7*24*time.Hour), tenant.PurgeTime, time.Hour)
			must(t)(p.catalog.ResumeTenant(ctx, id))
			got, err := p.connect("").Range(as(ctx, p.newKey(id, "")), &pb.RangeRequest{Key: []byte("/app/key")})
			require.NoError(t, err)
			require.Len(t, got.GetKvs(), 1)
		}
	}
}

// TestDeletingAnEtcdUserOfTwoControlPlanesKeepsTheSurvivorsKeys deletes one of two Kamaji control planes that share an etcd user. The other
// control plane's keys must survive the deletion of that user.
func TestDeletingAnEtcdUserOfTwoControlPlanesKeepsTheSurvivorsKeys(t *testing.T) {
	t.Parallel()
	p, ctx := newPlatform(t), t.Context()
	before := p.records()
	for _, tt := range []struct{ user, prefix, next string }{
		{"default_shared", "/b/", "default_shared"},
		{"shared", "/b/", "renamed"},
		{"shared", "b", "shared"},
	} {
		p.root.setUp(t, tt.user, "a")
		must(t)(p.root.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: "b"}))
		require.NoError(t, p.root.permit(t, "b", tt.prefix, authpb.Permission_READWRITE))
		require.NoError(t, p.root.grant(t, tt.user, "b"))
		key := tt.prefix + "pods"
		require.NoError(t, errors.Join(p.connect(tt.user).put(t, "/a/pods"), p.connect(tt.user).put(t, key)))

		must(t)(p.root.RoleDelete(ctx, &pb.AuthRoleDeleteRequest{Role: "a"}))
		must(t)(p.root.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte("/a/"), RangeEnd: []byte("/a0")}))
		for range 2 { // the second time the user has no role
			must(t)(p.root.UserDelete(ctx, &pb.AuthUserDeleteRequest{Name: tt.user}))
			p.purge()
			require.ErrorIs(t, p.connect(tt.user).put(t, key), rpctypes.ErrGRPCAuthFailed)
			require.NoError(t, p.root.addUser(t, tt.user))
		}
		if tt.next != tt.user {
			must(t)(p.root.UserDelete(ctx, &pb.AuthUserDeleteRequest{Name: tt.user}))
			require.NoError(t, p.root.addUser(t, tt.next))
		}
		require.NoError(t, p.root.grant(t, tt.next, "b"))
		require.Equal(t, []string{key}, p.connect(tt.next).keys(t, tt.prefix))

		must(t)(p.connect(tt.next).DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte(key)}))
		p.root.tearDown(t, tt.next, "b", 0)
		p.purge()
		require.Equal(t, before, p.records())
	}
}
