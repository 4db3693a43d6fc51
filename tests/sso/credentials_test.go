package sso

import (
	"context"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/tenancy"
)

func (a *account) keys(credential string) flotillav1connect.TenantServiceClient {
	return client(flotillav1connect.NewTenantServiceClient, a.url, credential)
}

func (a *account) createKey(t *testing.T, credential string) *flotillav1.CreateAPIKeyResponse {
	t.Helper()
	key, err := a.keys(credential).CreateAPIKey(t.Context(), &flotillav1.CreateAPIKeyRequest{})
	require.NoError(t, err)
	return key
}

func issuerNamed(name string) *flotillav1.SetIssuerRequest {
	return &flotillav1.SetIssuerRequest{Issuer: &flotillav1.Issuer{Name: name, Issuer: "https://issuer.invalid", Rules: []*flotillav1.IssuerRule{
		{Claims: map[string]string{"sub": "ci"}, Permissions: tenancy.FullAccess().Proto()},
	}}}
}

func errorOf[R any](_ R, err error) error { return err }

func TestIntegrationSSOSessionIsRefreshedBeforeItsUserCreatesACredential(t *testing.T) {
	c := newCluster(t)
	a, operators, ctx := c.tenant(t), c.operators(t), t.Context()
	id := a.createKey(t, a.key).GetApiKey().GetId()
	push := func(s string) flotillav1connect.PushServiceClient {
		return client(flotillav1connect.NewPushServiceClient, a.url, s)
	}
	target := &flotillav1.SetPushTargetRequest{Queue: "q", Settings: &flotillav1.PushSettings{Url: string(c.provider)}}
	require.NoError(t, errorOf(push(a.key).SetPushTarget(ctx, target)))
	wider := proto.CloneOf(a.settings)
	wider.Roles[1].Claims["groups"] = "*"
	create := func(s string) error { return errorOf(a.keys(s).CreateAPIKey(ctx, &flotillav1.CreateAPIKeyRequest{})) }

	for name, row := range map[string]struct {
		of   *account
		call func(session string) error
	}{
		"key":          {a, create},
		"key by token": {a, func(s string) error { return create(a.token(t, s, nil)) }},
		"rotation": {a, func(s string) error {
			return errorOf(a.keys(s).RotateAPIKey(ctx, &flotillav1.RotateAPIKeyRequest{Id: id}))
		}},
		"issuer": {a, func(s string) error { return errorOf(a.keys(s).SetIssuer(ctx, issuerNamed("ci"))) }},
		"role": {a, func(s string) error {
			return errorOf(a.sso(s).SetSSOProvider(ctx, &flotillav1.SetSSOProviderRequest{Provider: wider}))
		}},
		"push target": {a, func(s string) error { return errorOf(push(s).SetPushTarget(ctx, target)) }},
		"push secret": {a, func(s string) error {
			return errorOf(push(s).RotatePushSecret(ctx, &flotillav1.RotatePushSecretRequest{Queue: "q"}))
		}},
		"push resuming": {a, func(s string) error {
			return errorOf(push(s).ResumePushTarget(ctx, &flotillav1.ResumePushTargetRequest{Queue: "q"}))
		}},
		"operator": {operators, func(s string) error {
			return errorOf(c.admin(s).CreateOperator(ctx, &adminv1.CreateOperatorRequest{Operator: &adminv1.Operator{Name: "x", Role: adminv1.OperatorRole_OPERATOR_ROLE_OWNER}}))
		}},
		"operator's key": {operators, func(s string) error {
			return errorOf(c.admin(s).CreateAPIKey(ctx, &adminv1.CreateAPIKeyRequest{Tenant: a.name, Key: &flotillav1.CreateAPIKeyRequest{}}))
		}},
		"tenant": {operators, func(s string) error {
			return errorOf(c.admin(s).CreateTenants(ctx, &adminv1.CreateTenantsRequest{Tenants: []*adminv1.NewTenant{{Name: "x"}}}))
		}},
		"restored operators": {operators, func(s string) error {
			return errorOf(c.admin(s).RestoreOperators(ctx, &adminv1.RestoreOperatorsRequest{}))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			demoted, disabled := row.of.signIn(t, "ann"), row.of.signIn(t, "bob")
			c.control(t, object{"accounts": object{"ann": object{"groups": []string{"readers"}}, "bob": nil}})
			before := row.of.audit(t)
			requireCode(t, connect.CodePermissionDenied, row.call(demoted))
			require.Equal(t, before, row.of.audit(t))
			require.NoError(t, row.of.check(t, disabled))
			require.ErrorContains(t, row.call(disabled), "rejected the refresh token")
		})
	}
	t.Run("concurrent calls on two nodes use each refresh token once", func(t *testing.T) {
		session, onFirst := a.signIn(t, "cat"), *a
		onFirst.url = c.first.APIURL()
		ctx, cancel := context.WithTimeout(ctx, time.Minute) // the refreshes run one after another
		defer cancel()
		var calls errgroup.Group
		for _, via := range []*account{a, &onFirst, a, &onFirst} {
			calls.Go(func() error { return errorOf(via.keys(session).CreateAPIKey(ctx, &flotillav1.CreateAPIKeyRequest{})) })
		}
		require.NoError(t, calls.Wait())
		require.NoError(t, create(session))
	})
	t.Run("an outage blocks only new credentials", func(t *testing.T) {
		session := a.signIn(t, "dan")
		c.control(t, object{"down": "/token"})
		require.ErrorContains(t, create(session), "must confirm the session")
		require.NoError(t, a.put(t, session))
		require.NoError(t, errorOf(a.sso(session).SetSSOProvider(ctx, &flotillav1.SetSSOProviderRequest{Provider: a.settings, ClientSecret: a.secret})))
		c.control(t, object{"down": ""})
		c.advance(time.Minute)
		require.NoError(t, create(session))
	})
	t.Run("a session without a refresh token", func(t *testing.T) {
		a.register(t, object{"grant_types": []string{"authorization_code"}})
		require.NoError(t, create(a.signIn(t, "eve")))
	})
}

func TestIntegrationOffboardingAPersonRevokesTheirSessionsAndAPIKeys(t *testing.T) {
	c := newCluster(t)
	a, other, ctx := c.tenant(t), c.tenant(t), t.Context()
	ann, bob, elsewhere := a.signIn(t, "ann"), a.signIn(t, "bob"), other.createKey(t, other.signIn(t, "ann"))
	first := a.createKey(t, ann)
	child := a.createKey(t, a.token(t, first.GetSecret(), nil))
	require.NoError(t, errorOf(a.keys(ann).RevokeAPIKey(ctx, &flotillav1.RevokeAPIKeyRequest{Id: first.GetApiKey().GetId()})))
	rotated, err := a.keys(child.GetSecret()).RotateAPIKey(ctx, &flotillav1.RotateAPIKeyRequest{Id: child.GetApiKey().GetId()})
	require.NoError(t, err)
	require.Equal(t, "ann@example.com", rotated.GetApiKey().GetPerson())
	takenOver, err := a.keys(bob).RotateAPIKey(ctx, &flotillav1.RotateAPIKeyRequest{Id: rotated.GetApiKey().GetId()})
	require.NoError(t, err)
	require.Equal(t, "bob@example.com", takenOver.GetApiKey().GetPerson())
	for _, name := range []string{"hers", "taken-over"} {
		require.NoError(t, errorOf(a.keys(child.GetSecret()).SetIssuer(ctx, issuerNamed(name))))
	}
	require.NoError(t, errorOf(a.keys(a.key).SetIssuer(ctx, issuerNamed("taken-over"))))

	offboard := func(credential, person string, dryRun bool) (*flotillav1.OffboardPersonResponse, error) {
		return a.sso(credential).OffboardPerson(ctx, &flotillav1.OffboardPersonRequest{Person: person, DryRun: dryRun})
	}
	before := a.audit(t)
	preview, err := offboard(bob, "Ann@example.com", true)
	require.NoError(t, err)
	require.Len(t, preview.GetSessionIds(), 1)
	require.ElementsMatch(t, []string{child.GetApiKey().GetId(), rotated.GetApiKey().GetId()}, preview.GetApiKeyIds())
	require.Equal(t, []string{"hers"}, preview.GetIssuers())
	require.ErrorContains(t, errorOf(offboard(child.GetSecret(), "ann@example.com", false)), "belongs to this person")
	requireCode(t, connect.CodeInvalidArgument, errorOf(offboard(bob, "", false)))
	require.Equal(t, before, a.audit(t))

	done, err := offboard(bob, "ann@example.com", false)
	require.NoError(t, err)
	require.True(t, proto.Equal(preview, done))
	for _, credential := range []string{ann, child.GetSecret(), rotated.GetSecret()} {
		requireCode(t, connect.CodeUnauthenticated, a.put(t, credential))
	}
	require.NoError(t, a.put(t, takenOver.GetSecret()))
	require.NoError(t, other.put(t, elsewhere.GetSecret()))
	issuers, err := a.keys(bob).ListIssuers(ctx, &flotillav1.ListIssuersRequest{})
	require.NoError(t, err)
	require.Len(t, issuers.GetIssuers(), 1)
	require.Contains(t, a.audit(t), "/bob@example.com SSOService.OffboardPerson API key revoked to offboard ann@example.com")

	before = a.audit(t)
	again, err := offboard(bob, "ann@example.com", false)
	require.NoError(t, err)
	require.Zero(t, proto.Size(again))
	require.Equal(t, before, a.audit(t))
}
