package isolation

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/signin"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/tenancy"
)

func accountOf(credential string) flotillav1connect.SettingsServiceClient {
	return flotillav1connect.NewSettingsServiceClient(http2(""), shared.node.APIURL(), connect.WithInterceptors(bearer(credential)))
}

func accountAdmin(credential string) adminv1connect.SettingsAdminServiceClient {
	return adminv1connect.NewSettingsAdminServiceClient(http1(""), shared.node.OpsURL(), connect.WithInterceptors(bearer(credential)))
}

func errOf[T any](_ T, err error) error { return err }

func TestIPAllowListCoversEveryCallAndStream(t *testing.T) {
	t.Parallel()
	a, i, ctx := newTenant(t), newIssuer(t), t.Context()
	require.NoError(t, errOf(as(a.key).tenants.SetIssuer(ctx, &flotillav1.SetIssuerRequest{Issuer: i.record})))
	require.NoError(t, errOf(accountOf(a.key).SetAllowList(ctx, &flotillav1.SetAllowListRequest{Ranges: []string{"127.0.0.1"}})))
	issued, events := i.token(t, a.name, "job-1", time.Hour), exchange(t, a.key, &flotillav1.ExchangeTokenRequest{EventStream: true})
	streams, outside, table := openStreams(t, a.key, issued), newPlace(), walkAPI()

	for _, credential := range []string{a.key, issued, exchange(t, a.key, &flotillav1.ExchangeTokenRequest{})} {
		for _, protocol := range protocolsOf(shared.node.APIURL(), outside) {
			for _, method := range methodsOf("flotilla.v1") {
				if row, ok := table[string(method.Parent().Name())+"."+string(method.Name())]; ok && protocol.speaks(method) {
					require.ErrorContains(t, protocol.call(ctx, method, credential, row.request()).err, outside+" is not on the tenant's allow-list", method.FullName())
				}
			}
		}
	}
	for place, want := range map[string]int{"": http.StatusOK, outside: http.StatusForbidden} {
		require.Equal(t, want, plain(t, http1(place), http.MethodGet, "/v1/metrics", a.key))
		require.Equal(t, want, plain(t, http1(place), http.MethodGet, "/v1/kv/k?watch=true&access_token="+events, ""))
		_, err := pb.NewAuthClient(dialEtcd(t, place).conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: a.id(), Password: a.key})
		require.Equal(t, place == "", err == nil, "%v", err)
	}

	elsewhere := &flotillav1.SetAllowListRequest{Ranges: []string{outside}}
	requireReason(t, errOf(accountOf(issued).SetAllowList(ctx, elsewhere)), flotillav1.Reason_REASON_LOCKOUT)
	requireOpen(t, streams)
	elsewhere.Force = true
	require.NoError(t, errOf(accountOf(issued).SetAllowList(ctx, elsewhere)))
	requireEnded(t, streams)
}

func TestIPAllowListOfAnAPIKeyCannotBeBypassed(t *testing.T) {
	t.Parallel()
	a, ctx, ranges := newTenant(t), t.Context(), []string{"2001:DB8::/32", "127.0.0.0/24"}
	made, err := as(a.key).tenants.CreateAPIKey(ctx, &flotillav1.CreateAPIKeyRequest{AllowList: ranges})
	require.NoError(t, err)
	id := made.GetApiKey().GetId()
	for _, credential := range []string{made.GetSecret(), exchange(t, made.GetSecret(), &flotillav1.ExchangeTokenRequest{})} {
		tenants, account := as(credential).tenants, accountOf(credential)
		child, err := tenants.CreateAPIKey(ctx, &flotillav1.CreateAPIKeyRequest{})
		require.NoError(t, err)
		require.Equal(t, ranges, child.GetApiKey().GetAllowList())
		require.Equal(t, "key:"+a.name+"/"+id, child.GetApiKey().GetCreatedBy())
		for _, err := range []error{
			errOf(tenants.CreateAPIKey(ctx, &flotillav1.CreateAPIKeyRequest{AllowList: []string{"127.0.0.0/23"}})),
			errOf(tenants.RotateAPIKey(ctx, &flotillav1.RotateAPIKeyRequest{Id: a.id()})),
			errOf(tenants.SetIssuer(ctx, &flotillav1.SetIssuerRequest{Issuer: newIssuer(t).record})),
			errOf(account.SetAllowList(ctx, &flotillav1.SetAllowListRequest{KeyId: id, Force: true})),
			errOf(account.SetAllowList(ctx, &flotillav1.SetAllowListRequest{KeyId: child.GetApiKey().GetId()})),
		} {
			requireReason(t, err, flotillav1.Reason_REASON_PERMISSION_DENIED)
		}
		requireReason(t, errOf(account.SetAllowList(ctx, &flotillav1.SetAllowListRequest{KeyId: id, Ranges: ranges[:1]})), flotillav1.Reason_REASON_LOCKOUT)
		require.NoError(t, errOf(account.SetAllowList(ctx, &flotillav1.SetAllowListRequest{KeyId: child.GetApiKey().GetId(), Ranges: ranges[:1]})))
	}
	rotated, err := admin(shared.owner).RotateAPIKey(ctx, &adminv1.RotateAPIKeyRequest{Tenant: a.name, Key: &flotillav1.RotateAPIKeyRequest{Id: id}})
	require.NoError(t, err)
	require.Equal(t, ranges, rotated.GetApiKey().GetAllowList())
	require.Equal(t, "operator:bootstrap", rotated.GetApiKey().GetCreatedBy())

	other := accountOf(newTenant(t).key)
	requireReason(t, errOf(other.GetAllowList(ctx, &flotillav1.GetAllowListRequest{KeyId: id})), flotillav1.Reason_REASON_API_KEY_NOT_FOUND)
	requireReason(t, errOf(other.SetAllowList(ctx, &flotillav1.SetAllowListRequest{KeyId: id})), flotillav1.Reason_REASON_API_KEY_NOT_FOUND)
	requireReason(t, errOf(other.UpdateAPIKey(ctx, &flotillav1.UpdateAPIKeyRequest{Id: id})), flotillav1.Reason_REASON_API_KEY_NOT_FOUND)
}

func TestDisablingDeletionProtectionRequiresDeletePermission(t *testing.T) {
	t.Parallel()
	a, ctx, operator := newTenant(t), t.Context(), newOperator(t, "protects", signin.RoleOperator)
	key, err := admin(operator).CreateAPIKey(ctx, &adminv1.CreateAPIKeyRequest{Tenant: a.name})
	require.NoError(t, err)
	for on, want := range map[bool]verdict{true: served, false: denied} {
		namespace := &flotillav1.UpdateNamespaceRequest{Name: "default", DeletionProtection: &on}
		for _, err := range []error{
			errOf(accountOf(key.GetSecret()).UpdateNamespace(ctx, namespace)),
			errOf(accountOf(key.GetSecret()).UpdateTenant(ctx, &flotillav1.UpdateTenantRequest{DeletionProtection: &on})),
			errOf(accountAdmin(operator).UpdateNamespace(ctx, &adminv1.UpdateNamespaceRequest{Tenant: a.name, Namespace: namespace})),
			errOf(accountAdmin(operator).UpdateTenant(ctx, &adminv1.UpdateTenantRequest{Tenant: a.name, DeletionProtection: &on})),
		} {
			require.Equal(t, want, answer{err: err}.verdict(), "%v", err)
		}
	}
}

func TestConcurrentEditOfASettingFailsWithAVersionConflict(t *testing.T) {
	t.Parallel()
	a, ctx, record := newTenant(t), t.Context(), newIssuer(t).record
	tenants, account := as(a.key).tenants, accountOf(a.key)
	type setting struct {
		read  func() (version uint64, err error)
		write func(n int, version *uint64) error
	}
	allowList := func(id string) setting {
		return setting{func() (uint64, error) {
			r, err := account.GetAllowList(ctx, &flotillav1.GetAllowListRequest{KeyId: id})
			return r.GetAllowList().GetVersion(), err
		}, func(n int, version *uint64) error {
			return errOf(account.SetAllowList(ctx, &flotillav1.SetAllowListRequest{KeyId: id, Ranges: []string{"127.0.0.1", fmt.Sprint("192.0.2.", n)}, IfVersion: version}))
		}}
	}
	for name, s := range map[string]setting{
		"tenant allow-list": allowList(""),
		"key allow-list":    allowList(idOf(a.allow(t))),
		"origins": {func() (uint64, error) {
			r, err := tenants.ListOrigins(ctx, &flotillav1.ListOriginsRequest{})
			return r.GetVersion(), err
		}, func(n int, version *uint64) error {
			return errOf(tenants.SetOrigins(ctx, &flotillav1.SetOriginsRequest{Origins: []string{fmt.Sprintf("https://%d.example", n)}, IfVersion: version}))
		}},
		"issuer": {func() (uint64, error) {
			r, err := tenants.ListIssuers(ctx, &flotillav1.ListIssuersRequest{})
			return r.GetVersions()["ci"], err
		}, func(n int, version *uint64) error {
			record.Issuer = fmt.Sprintf("https://%d.example", n)
			return errOf(tenants.SetIssuer(ctx, &flotillav1.SetIssuerRequest{Issuer: record, IfVersion: version}))
		}},
		"limits": {func() (uint64, error) {
			r, err := admin(shared.owner).GetTenant(ctx, &adminv1.GetTenantRequest{Tenant: a.name})
			return r.GetTenant().GetLimitsVersion(), err
		}, func(n int, version *uint64) error {
			return errOf(admin(shared.owner).SetTenantLimits(ctx, &adminv1.SetTenantLimitsRequest{Tenant: a.name, Limits: &flotillav1.Limits{KeysMax: uint64(n)}, IfVersion: version}))
		}},
	} {
		before, err := s.read()
		require.NoError(t, err)
		a.allow(t) // an unrelated change of the tenant is not a conflict
		require.NoError(t, s.write(1, &before), name)
		after, err := s.read()
		require.NoError(t, err)
		requireReason(t, s.write(2, &before), flotillav1.Reason_REASON_VERSION_MISMATCH)
		require.NoError(t, s.write(3, &after), "%s: the rejected edit changed nothing", name)
	}
	requireReason(t, errOf(tenants.DeleteIssuer(ctx, &flotillav1.DeleteIssuerRequest{Name: "ci", IfVersion: new(uint64(1))})), flotillav1.Reason_REASON_VERSION_MISMATCH)
	own, err := account.GetTenant(ctx, &flotillav1.GetTenantRequest{})
	require.NoError(t, err)
	require.True(t, proto.Equal(&flotillav1.Limits{KeysMax: 3}, own.GetOwnLimits()))
}

func TestAuditLogIdentifiesANonAdminAPIKeyAsTheActor(t *testing.T) {
	t.Parallel()
	a := newTenant(t)
	key := a.allow(t, tenancy.Permission{Actions: tenancy.ActionQueuePush | tenancy.ActionQueueReceive})
	const method = "PushService.SetPushTarget"
	require.NoError(t, errOf(doAct(t, &tenant{name: a.name, key: key}, act{method: method, request: walkAPI()[method].request()})))
	page, err := accountOf(a.key).ListAudit(t.Context(), &flotillav1.ListAuditRequest{Actor: "key:" + a.name + "/" + idOf(key), Act: method})
	require.NoError(t, err)
	require.Len(t, page.GetEntries(), 1)
}
