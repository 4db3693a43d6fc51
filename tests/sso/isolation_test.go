package sso

import (
	"net/url"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/placement/catalog/signin"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/tenancy"
)

func TestIntegrationSSOIsIsolatedBetweenTenantsAndOperators(t *testing.T) {
	c := newCluster(t)
	operators := c.operators(t)
	for name, victim := range map[string]*account{"another tenant": c.tenant(t), "the operators": operators} {
		t.Run("a tenant's provider grants nothing to "+name, func(t *testing.T) {
			a := c.tenant(t)
			session := a.signIn(t, "ann")
			requireCode(t, connect.CodeUnauthenticated, victim.check(t, strings.Replace(session, a.name, victim.name, 1)))
			requireCode(t, connect.CodeUnauthenticated, operators.check(t, session))
			requireCode(t, connect.CodeUnauthenticated, operators.check(t, a.token(t, session, nil)))
			code, err := a.authorize(t, "ann", nil)
			require.NoError(t, err)
			_, err = victim.exchange(t, code)
			require.ErrorContains(t, err, "not started here")

			// In an OAuth mix-up attack, a malicious tenant's identity provider redirects the user to sign in with the victim's OAuth
			// client ID.
			toClient := setting("/auth", "client_id", victim.settings.GetClientId())
			require.ErrorContains(t, a.trySignIn(t, "ann", toClient), "invalid_redirect_uri")
			toCallback := setting("/auth", "redirect_uri", victim.get(t).GetRedirectUri())
			require.ErrorContains(t, a.trySignIn(t, "ann", func(at *url.URL) { toClient(at); toCallback(at) }), "not started here")
			require.Empty(t, victim.stored(t))

			theirs := victim.signIn(t, "bob")
			_, err = a.sso(session).RevokeSSOSessions(t.Context(), &flotillav1.RevokeSSOSessionsRequest{Target: &flotillav1.RevokeSSOSessionsRequest_Id{Id: victim.stored(t)[0].ID}})
			require.NoError(t, err)
			require.NoError(t, victim.check(t, theirs))
			a.settings.Roles[0].OperatorRole = "owner"
			requireCode(t, connect.CodeInvalidArgument, a.save(t, ""))
		})
	}
	t.Run("operators have their role, and their tokens are read-only", func(t *testing.T) {
		a := c.tenant(t)
		c.setGroups(t, "bob", "readers")
		owner, viewer := operators.signIn(t, "ann"), operators.signIn(t, "bob")
		requireCode(t, connect.CodeUnauthenticated, a.check(t, owner))
		tokenOf := func(credential string) string {
			token, err := c.admin(credential).ExchangeToken(t.Context(), &adminv1.ExchangeTokenRequest{})
			require.NoError(t, err)
			return token.GetToken()
		}
		token, suspend := tokenOf(owner), &adminv1.SuspendTenantRequest{Tenant: a.name}
		for _, readOnly := range []string{viewer, token, tokenOf(c.owner)} {
			require.NoError(t, operators.check(t, readOnly))
			_, err := c.admin(readOnly).SuspendTenant(t.Context(), suspend)
			requireCode(t, connect.CodePermissionDenied, err)
			_, err = operators.sso(readOnly).DeleteSSOProvider(t.Context(), &flotillav1.DeleteSSOProviderRequest{})
			requireCode(t, connect.CodePermissionDenied, err)
		}
		session := a.signIn(t, "ann")
		_, err := c.admin(owner).SuspendTenant(t.Context(), suspend)
		require.NoError(t, err)
		require.Contains(t, a.audit(t), "operator:sso/ann@example.com AdminService.SuspendTenant")
		require.ErrorContains(t, a.check(t, session), "suspended")
		require.ErrorContains(t, a.trySignIn(t, "ann", nil), "suspended")

		_, err = operators.sso(owner).DeleteSSOProvider(t.Context(), &flotillav1.DeleteSSOProviderRequest{})
		require.NoError(t, err)
		require.ErrorContains(t, operators.check(t, owner), "operator login")
		requireCode(t, connect.CodeUnauthenticated, operators.check(t, token))
		require.Empty(t, operators.stored(t))
	})
	t.Run("a recreated tenant inherits nothing", func(t *testing.T) {
		a := c.tenant(t)
		session := a.signIn(t, "ann")
		a.purge(t)
		require.Empty(t, a.stored(t))
		a.key = c.createTenant(t, a.name).key
		require.Nil(t, a.get(t).GetProvider())
		require.NoError(t, a.save(t, a.secret))
		requireCode(t, connect.CodeUnauthenticated, a.check(t, session))
	})
	t.Run("sessions cannot delete namespaces if the provider's editor cannot", func(t *testing.T) {
		limited, err := c.admin(c.owner).CreateOperator(t.Context(), &adminv1.CreateOperatorRequest{Operator: &adminv1.Operator{Name: "limited", Role: signin.RoleOperator}})
		require.NoError(t, err)
		a := c.account(t, c.tenant(t).name, limited.GetSecret())
		a.register(t, object{})
		_, err = client(flotillav1connect.NewTenantServiceClient, a.url, a.signIn(t, "ann")).DeleteNamespaces(t.Context(), &flotillav1.DeleteNamespacesRequest{Names: []string{"default"}})
		require.ErrorContains(t, err, tenancy.ErrKeepsNamespaces.Message)
	})
	t.Run("allow-lists apply", func(t *testing.T) {
		a := c.tenant(t)
		session := a.signIn(t, "ann")
		key, err := client(flotillav1connect.NewTenantServiceClient, a.url, session).CreateAPIKey(t.Context(), &flotillav1.CreateAPIKeyRequest{AllowList: []string{"127.0.0.1"}})
		require.NoError(t, err)
		a.key = key.GetSecret()
		requireCode(t, connect.CodePermissionDenied, a.save(t, ""))
		_, err = client(flotillav1connect.NewSettingsServiceClient, a.url, session).SetAllowList(t.Context(), &flotillav1.SetAllowListRequest{Ranges: []string{"192.0.2.0/24"}, Force: true})
		require.NoError(t, err)
		require.ErrorContains(t, a.put(t, session), "allow-list")
		require.ErrorContains(t, a.trySignIn(t, "ann", nil), "allow-list")
	})
}

// purge deletes the tenant, and waits until it is gone.
func (a *account) purge(t *testing.T) {
	t.Helper()
	_, err := a.admin(a.owner).DeleteTenant(t.Context(), &adminv1.DeleteTenantRequest{Tenant: a.name, Grace: durationpb.New(0)})
	require.NoError(t, err)
	eventually(t, func() bool {
		_, err := a.admin(a.owner).GetTenant(t.Context(), &adminv1.GetTenantRequest{Tenant: a.name})
		return connect.CodeOf(err) == connect.CodeNotFound
	})
}

func TestIntegrationSSOSettings(t *testing.T) {
	c := newCluster(t)
	t.Run("the second of two edits fails", func(t *testing.T) {
		a := c.tenant(t)
		read := a.get(t)
		a.settings.Scopes = []string{"groups"}
		require.NoError(t, a.save(t, ""))
		_, err := a.sso(a.key).SetSSOProvider(t.Context(), &flotillav1.SetSSOProviderRequest{Provider: read.GetProvider(), IfVersion: &read.Version})
		requireCode(t, connect.CodeFailedPrecondition, err)
		_, err = a.sso(a.key).DeleteSSOProvider(t.Context(), &flotillav1.DeleteSSOProviderRequest{IfVersion: &read.Version})
		requireCode(t, connect.CodeFailedPrecondition, err)
		require.Equal(t, []string{"groups"}, a.get(t).GetProvider().GetScopes())
	})
	t.Run("people cannot remove their own access to the settings", func(t *testing.T) {
		c.setGroups(t, "ann", "admins", "readers")
		for _, a := range []*account{c.tenant(t), c.operators(t)} {
			ann := *a
			ann.key = a.signIn(t, "ann")
			a.settings.Roles[0].Claims["groups"] = "adm*"
			require.NoError(t, ann.save(t, ""))
			a.settings.Roles[0].Claims["groups"] = "others"
			require.ErrorContains(t, ann.save(t, ""), "lock you out")
			require.Equal(t, "adm*", ann.get(t).GetProvider().GetRoles()[0].GetClaims()["groups"])
			require.NoError(t, a.save(t, ""))
		}
	})
	t.Run("changing the issuer requires the client secret again", func(t *testing.T) {
		a := c.tenant(t)
		session := a.signIn(t, "ann")
		a.settings.Issuer += "/"
		require.ErrorContains(t, a.save(t, ""), "client_secret is required")
		require.ErrorContains(t, a.save(t, a.secret), "must match the issuer exactly")
		require.NoError(t, a.check(t, session))
		a.register(t, object{})
		requireCode(t, connect.CodeUnauthenticated, a.check(t, session))
	})
	t.Run("a backup has the provider, with an encrypted secret", func(t *testing.T) {
		a, admin := c.tenant(t), c.admin(c.owner)
		session := a.signIn(t, "ann")
		backup, err := admin.ExportTenant(t.Context(), &adminv1.ExportTenantRequest{Tenant: a.name})
		require.NoError(t, err)
		require.NotContains(t, string(backup.GetState())+a.get(t).String()+a.audit(t), a.secret)
		restore := func(name string) *account {
			_, err := admin.BeginTenantRestore(t.Context(), &adminv1.BeginTenantRestoreRequest{Tenant: name, State: backup.GetState()})
			require.NoError(t, err)
			_, err = admin.EndTenantRestore(t.Context(), &adminv1.EndTenantRestoreRequest{Tenant: name, State: backup.GetState()})
			require.NoError(t, err)
			return c.account(t, name, c.owner)
		}
		a.purge(t)
		restore(a.name).signIn(t, "bob")
		requireCode(t, connect.CodeUnauthenticated, a.check(t, session))
		a.purge(t)
		batch, err := admin.RestoreTenants(t.Context(), &adminv1.RestoreTenantsRequest{Tenants: []*adminv1.TenantBackup{{Tenant: a.name, State: backup.GetState()}}})
		require.NoError(t, err)
		require.Equal(t, []string{a.name}, batch.GetRestored())
		eventually(t, func() bool { return a.trySignIn(t, "bob", nil) == nil }) // retry until both nodes see the restored tenant
		a.purge(t)
		renamed := restore("renamed")
		require.True(t, renamed.get(t).GetNeedsClientSecret())
		require.ErrorContains(t, renamed.trySignIn(t, "ann", nil), "set the secret again")
	})
}
