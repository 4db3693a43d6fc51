package etcd_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/signin"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

func TestUserManagementRequiresTheRightOperatorRole(t *testing.T) {
	t.Parallel()
	p, ctx := newPlatform(t), t.Context()
	p.root.setUp(t, "a", "a")
	anybody := p.connect("")
	// The requests are empty or name nothing that exists, so that no call affects a later call.
	for least, calls := range map[adminv1.OperatorRole][]string{
		signin.RoleViewer: {"Auth/UserGet", "Auth/UserList", "Auth/RoleGet", "Auth/RoleList", "Auth/AuthEnable"},
		signin.RoleOperator: {
			"Auth/UserAdd", "Auth/UserChangePassword", "Auth/UserGrantRole", "Auth/UserRevokeRole", "Auth/RoleAdd", "Auth/RoleDelete",
			"Auth/RoleGrantPermission", "Auth/RoleRevokePermission", "KV/Range", "KV/Put", "KV/DeleteRange",
		},
		signin.RoleOwner: {"Auth/UserDelete"},
	} {
		for _, call := range calls {
			method, empty := "/etcdserverpb."+call, &pb.AuthStatusRequest{}
			for name, role := range map[string]adminv1.OperatorRole{"dash": signin.RoleViewer, "eve": signin.RoleOperator, "kamaji": signin.RoleOwner} {
				err := anybody.conn.Invoke(as(ctx, p.operators[name]), method, empty, &pb.AuthEnableResponse{})
				require.Equal(t, role < least, status.Code(err) == codes.PermissionDenied, "%s by %s: %v", call, name, err)
			}
			require.ErrorIs(t, anybody.conn.Invoke(as(ctx, p.operators["other"]), method, empty, empty), rpctypes.ErrGRPCInvalidAuthToken, call)
			if strings.HasPrefix(call, "Auth/") {
				require.ErrorContains(t, p.connect("a").conn.Invoke(ctx, method, empty, empty), "available only to the operators", call)
			}
		}
	}

	login := func(name, password string) error {
		return errorOf(anybody.Authenticate(ctx, &pb.AuthenticateRequest{Name: name, Password: password}))
	}
	require.NoError(t, login("eve", p.operators["eve"]))
	require.NoError(t, login("root", p.operators["eve"]))
	require.ErrorIs(t, login("kamaji", p.operators["eve"]), rpctypes.ErrGRPCAuthFailed)
	require.ErrorIs(t, login("other", p.operators["other"]), rpctypes.ErrGRPCAuthFailed)
	require.ErrorIs(t, login("kamaji", strings.Replace(p.operators["eve"], "eve", "kamaji", 1)), rpctypes.ErrGRPCAuthFailed)
	require.ErrorIs(t, p.connect("eve").addUser(t, "b"), rpctypes.ErrGRPCAuthFailed, "no certificate name is mapped to the operator eve")

	entries, _, err := p.catalog.ListAudit(ctx, audit.Filter{Actor: "operator:kamaji", Limit: 10})
	require.NoError(t, err)
	var acts []string
	for _, entry := range entries {
		acts = append(acts, entry.GetAct())
	}
	require.ElementsMatch(t, []string{"etcd.Auth.UserAdd", "etcd.Auth.RoleAdd", "etcd.Auth.RoleGrantPermission", "etcd.Auth.UserGrantRole"}, acts)

	require.NoError(t, p.catalog.DeleteOperator(ctx, "kamaji"))
	require.ErrorContains(t, p.root.addUser(t, "b"), "operator kamaji, who does not exist")
}

func TestUnsupportedOrInvalidUserAndRoleRequestsAreRejected(t *testing.T) {
	t.Parallel()
	p, ctx := newPlatform(t), t.Context()
	root := p.root
	root.setUp(t, "a", "a")
	require.NoError(t, root.addUser(t, "b"))
	must(t)(root.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: "b"}))
	require.NoError(t, root.permit(t, "b", "/a/pods/", authpb.Permission_READ))
	permit := func(key, end string) error {
		return errorOf(root.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: "b", Perm: &authpb.Permission{Key: []byte(key), RangeEnd: []byte(end)}}))
	}
	get := func(key, end string) error {
		return errorOf(root.Range(ctx, &pb.RangeRequest{Key: []byte(key), RangeEnd: []byte(end)}))
	}
	watch, err := root.Watch(ctx)
	require.NoError(t, err)
	for _, refused := range []struct {
		err  error
		says string
	}{
		{root.addUser(t, "a"), "user name already exists"},
		{root.addUser(t, ""), "user name is empty"},
		{root.addUser(t, "root"), "named root"},
		{root.addUser(t, "admin"), "reserved for an operator"},
		{root.addUser(t, "acme/default/abcdefghijklmnop"), "reserved for API keys"},
		{root.addUser(t, "abcdefghijklmnop"), "reserved for API keys"},
		{root.addUser(t, "a\nb"), "printable text"},
		{root.addUser(t, strings.Repeat("x", 256)), "255 bytes"},
		{errorOf(root.UserGet(ctx, &pb.AuthUserGetRequest{Name: strings.Repeat("x", 1<<20)})), "user name not found"},
		{errorOf(root.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "c", HashedPassword: "x"})), "pre-hashed"},
		{errorOf(root.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: "a"})), "role name already exists"},
		{errorOf(root.UserRevokeRole(ctx, &pb.AuthUserRevokeRoleRequest{Name: "b", Role: "a"})), "role is not granted"},
		{root.grant(t, "b", "root"), "named root"},
		{root.grant(t, "b", "none"), "role name not found"},
		{root.grant(t, "b", "a"), `belongs to the user "a"`},
		{root.grant(t, "b", "b"), "belong to the tenant a"},
		{permit("/b/key", ""), "not a prefix"},
		{permit("/b/", "/c/"), "not a prefix"},
		{permit("/b/", "\x00"), "not a prefix"},
		{root.permit(t, "b", strings.Repeat("x", 513), authpb.Permission_READ), "512 bytes"},
		{errorOf(root.AuthDisable(ctx, &pb.AuthDisableRequest{})), "AuthDisable is not supported"},
		{get("/", "0"), "one user's prefix /NAME/"},
		{get("/a/", "/b0"), "one user's prefix /NAME/"},
		{get("/a/", "\x00"), "one user's prefix /NAME/"},
		{root.put(t, "key"), "one user's prefix /NAME/"},
		{errorOf(root.Txn(ctx, &pb.TxnRequest{})), "Txn is not available to operators"},
		{errorOf(watch.Recv()), "Watch is not available to operators"},
		{p.connect("b").put(t, "/a/pods/x"), "permission denied"},
	} {
		require.ErrorContains(t, refused.err, refused.says)
	}
	require.NoError(t, permit("/b/", `\0`), "as older versions of Kamaji write it")
	role, err := root.RoleGet(ctx, &pb.AuthRoleGetRequest{Role: "b"})
	require.NoError(t, err)
	require.Equal(t, "/b0", string(role.GetPerm()[1].GetRangeEnd()))
}

// TestRevocationEndsStreams revokes a user's permission in every possible way while that user has a watch open.
func TestRevocationEndsStreams(t *testing.T) {
	t.Parallel()
	p, ctx := newPlatform(t), t.Context()
	ends := make(map[string]pb.Watch_WatchClient)
	for name, revoke := range map[string]func(name string) error{
		"role":   func(name string) error { return errorOf(p.root.RoleDelete(ctx, &pb.AuthRoleDeleteRequest{Role: name})) },
		"user":   func(name string) error { return errorOf(p.root.UserDelete(ctx, &pb.AuthUserDeleteRequest{Name: name})) },
		"narrow": func(name string) error { return p.root.permit(t, name, "/"+name+"/", authpb.Permission_WRITE) },
		"grant": func(name string) error {
			return errorOf(p.root.UserRevokeRole(ctx, &pb.AuthUserRevokeRoleRequest{Name: name, Role: name}))
		},
		"permission": func(name string) error {
			key, end := rangeOf("/" + name + "/")
			return errorOf(p.root.RoleRevokePermission(ctx, &pb.AuthRoleRevokePermissionRequest{Role: name, Key: key, RangeEnd: end}))
		},
		"key": func(name string) error {
			if err := p.catalog.RevokeAPIKey(ctx, tenancy.TenantID(name), p.tenantOf(name).EtcdUser.GetKeyId()); err != nil {
				return err
			}
			return p.root.permit(t, name, "/"+name+"/more/", authpb.Permission_READ) // a new permission does not revive the revoked key
		},
	} {
		p.root.setUp(t, name, name)
		user, key := p.connect(name), []byte("/"+name+"/k")
		watch, err := user.Watch(ctx)
		require.NoError(t, err)
		require.NoError(t, watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: key}}}))
		created, err := watch.Recv()
		require.NoError(t, err)
		require.False(t, created.GetCanceled())
		had := p.tenantOf(name).EtcdUser.GetKeyId()
		require.NoError(t, p.root.permit(t, name, "other", authpb.Permission_READ))
		require.Equal(t, had, p.tenantOf(name).EtcdUser.GetKeyId(), "adding a permission keeps the user's API key")

		require.NoError(t, revoke(name), name)
		require.Error(t, errorOf(user.Range(ctx, &pb.RangeRequest{Key: key})), name)
		ends[name] = watch
	}
	for name, watch := range ends {
		answer, err := watch.Recv()
		require.True(t, err != nil || answer.GetCanceled(), name)
	}
	require.NoError(t, p.root.grant(t, "key", "key"))
	require.NoError(t, p.connect("key").put(t, "/key/k"), "a grant makes a new key")
}

func TestPasswords(t *testing.T) {
	t.Parallel()
	p, ctx := newPlatform(t), t.Context()
	anybody := p.connect("")
	login := func(password string) (*pb.AuthenticateResponse, error) {
		return anybody.Authenticate(ctx, &pb.AuthenticateRequest{Name: "a", Password: password})
	}
	p.root.setUp(t, "a", "a")
	for _, password := range []string{"", "ignored"} {
		require.ErrorIs(t, errorOf(login(password)), rpctypes.ErrGRPCAuthFailed, "the user has no password")
	}
	must(t)(p.root.UserChangePassword(ctx, &pb.AuthUserChangePasswordRequest{Name: "a", Password: "secret"}))
	require.ErrorIs(t, errorOf(login("wrong")), rpctypes.ErrGRPCAuthFailed)
	in, err := login("secret")
	require.NoError(t, err)
	put := func(key string) error {
		return errorOf(anybody.Put(as(ctx, in.GetToken()), &pb.PutRequest{Key: []byte(key)}))
	}
	require.NoError(t, put("/a/k"))
	require.ErrorIs(t, put("/b/k"), rpctypes.ErrGRPCPermissionDenied)
	must(t)(p.root.UserChangePassword(ctx, &pb.AuthUserChangePasswordRequest{Name: "a"}))
	require.ErrorIs(t, put("/a/k"), rpctypes.ErrGRPCInvalidAuthToken)
	require.NoError(t, p.connect("a").put(t, "/a/k"), "its certificate still works")
}

// After an etcd user's API key is revoked, granting a role creates a new key. That key must not reuse the revoked secret, which was derived
// from the user's password.
func TestRevokedSecretStaysRevoked(t *testing.T) {
	t.Parallel()
	p, ctx := newPlatform(t), t.Context()
	p.root.setUp(t, "a", "a")
	keyID := func() string { return p.tenantOf("a").EtcdUser.GetKeyId() }
	_, _, err := p.catalog.RotateAPIKey(ctx, keyID(), tenants.APIKey{ID: "successor", Tenant: "a"}, 0)
	require.ErrorContains(t, err, "cannot be rotated")

	require.NoError(t, p.catalog.RevokeAPIKey(ctx, "a", keyID()))
	must(t)(p.root.UserChangePassword(ctx, &pb.AuthUserChangePasswordRequest{Name: "a", Password: "secret"}))
	leaked, err := p.catalog.APIKey(ctx, keyID())
	require.NoError(t, err, "a new password makes a new key")

	require.NoError(t, p.catalog.RevokeAPIKey(ctx, "a", keyID()))
	must(t)(p.root.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "a", Role: "a"}))
	renewed, err := p.catalog.APIKey(ctx, keyID())
	require.NoError(t, err)
	require.NotEqual(t, leaked.SecretHash, renewed.SecretHash)
}

func TestDeletingAUserRevokesItsCertificates(t *testing.T) {
	t.Parallel()
	p := newPlatform(t)
	p.root.setUp(t, "ann", "a")
	for _, remove := range []func(){
		func() { p.root.tearDown(t, "ann", "a", 0) },
		func() { must(t)(p.catalog.DeleteTenant(t.Context(), p.tenantOf("ann").ID, 0)) },
	} {
		old := p.connect("ann")
		// A call returns without waiting for the catalog to record the caller's certificate, so the record may appear late.
		for i := 0; i < 100 && p.tenantOf("ann").EtcdUser.GetUsedCertificates() == nil; i++ {
			require.NoError(t, old.put(t, "/a/k"))
		}
		remove()
		p.purge()
		p.root.setUp(t, "ann", "a")
		require.ErrorIs(t, old.put(t, "/a/k"), rpctypes.ErrGRPCAuthFailed)
	}
	require.NoError(t, p.connect("ann").put(t, "/a/k"))
}
