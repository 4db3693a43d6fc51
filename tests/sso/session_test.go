package sso

import (
	"context"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/tenancy"
)

// watch opens a stream on the first node, and returns a function that waits for its error.
func (a *account) watch(t *testing.T, credential string) (ended func() error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	stream, err := client(flotillav1connect.NewWatchServiceClient, a.first.APIURL(), credential).WatchOne(ctx, &flotillav1.WatchOneRequest{
		Watch: &flotillav1.WatchCreate{Target: &flotillav1.WatchCreate_Key{Key: []byte("watched")}},
	})
	require.NoError(t, err)
	require.True(t, stream.Receive(), "%v", stream.Err())
	return func() error {
		for stream.Receive() {
			if failed := stream.Msg().GetWatch().GetError(); failed != nil {
				return connect.NewError(connect.Code(failed.GetCode()), nil)
			}
		}
		return stream.Err()
	}
}

func (a *account) token(t *testing.T, session string, permissions tenancy.Permissions) string {
	t.Helper()
	token, err := client(flotillav1connect.NewAuthServiceClient, a.url, session).ExchangeToken(t.Context(), &flotillav1.ExchangeTokenRequest{Permissions: permissions.Proto()})
	require.NoError(t, err)
	return token.GetToken()
}

func TestIntegrationSSOSessions(t *testing.T) {
	c := newCluster(t)
	t.Run("history names the person", func(t *testing.T) {
		a := c.tenant(t)
		session, actor := a.signIn(t, "ann"), "user:"+a.name+"/ann@example.com"
		key, err := client(flotillav1connect.NewTenantServiceClient, a.url, a.token(t, session, nil)).CreateAPIKey(t.Context(), &flotillav1.CreateAPIKeyRequest{})
		require.NoError(t, err)
		require.Equal(t, actor, key.GetApiKey().GetCreatedBy())
		require.Contains(t, a.audit(t), actor+" sso.SignIn signed in")
		require.Contains(t, a.audit(t), actor+" TenantService.CreateAPIKey")

		c.control(t, object{"accounts": object{"bob": object{"email": "ann@example.com", "email_verified": false}}})
		a.signIn(t, "bob")
		require.Contains(t, a.audit(t), "/sub:bob sso.SignIn")
		a.settings.Roles[0].Claims = map[string]string{"email": "ann@example.com"}
		require.NoError(t, a.save(t, ""))
		require.ErrorContains(t, a.trySignIn(t, "bob", nil), "not verified")
		require.NoError(t, a.put(t, session))
	})
	t.Run("a session is a password for the etcd API", func(t *testing.T) {
		a := c.tenant(t)
		_, address, _ := strings.Cut(c.second.EtcdURL(), "://")
		connection, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
		require.NoError(t, err)
		defer func() { require.NoError(t, connection.Close()) }()
		session, logins, kv := a.signIn(t, "ann"), etcdserverpb.NewAuthClient(connection), etcdserverpb.NewKVClient(connection)
		_, err = logins.Authenticate(t.Context(), &etcdserverpb.AuthenticateRequest{Name: c.tenant(t).name + "/default", Password: session})
		require.ErrorIs(t, err, rpctypes.ErrGRPCAuthFailed)
		login, err := logins.Authenticate(t.Context(), &etcdserverpb.AuthenticateRequest{Name: a.name + "/default", Password: session})
		require.NoError(t, err)
		ctx := metadata.AppendToOutgoingContext(t.Context(), "token", login.GetToken())
		_, err = kv.Put(ctx, &etcdserverpb.PutRequest{Key: []byte("k")})
		require.NoError(t, err)
		_, err = a.sso(a.key).DeleteSSOProvider(t.Context(), &flotillav1.DeleteSSOProviderRequest{})
		require.NoError(t, err)
		_, err = kv.Put(ctx, &etcdserverpb.PutRequest{Key: []byte("k")})
		require.ErrorIs(t, err, rpctypes.ErrGRPCInvalidAuthToken)
	})
	t.Run("revocation reaches streams and tokens", func(t *testing.T) {
		a := c.tenant(t)
		session, other := a.signIn(t, "ann"), a.signIn(t, "bob")
		token := a.token(t, session, nil)
		require.NoError(t, a.put(t, token))
		direct, derived := a.watch(t, session), a.watch(t, token)
		revoked, err := a.sso(other).RevokeSSOSessions(t.Context(), &flotillav1.RevokeSSOSessionsRequest{Target: &flotillav1.RevokeSSOSessionsRequest_Person{Person: "ann@example.com"}})
		require.NoError(t, err)
		require.EqualValues(t, 1, revoked.GetRevoked())
		for _, err := range []error{a.put(t, session), a.put(t, token), direct(), derived()} {
			requireCode(t, connect.CodeUnauthenticated, err)
		}
		require.NoError(t, a.put(t, other))
		requireCode(t, connect.CodeUnauthenticated, a.put(t, other[:len(other)-52]+session[len(session)-52:]))
	})
	t.Run("a deleted role applies at once", func(t *testing.T) {
		a := c.tenant(t)
		c.setGroups(t, "ann", "admins", "readers")
		session := a.signIn(t, "ann")
		token, ended := a.token(t, session, tenancy.Permissions{{Actions: tenancy.ActionWrite}}), a.watch(t, session)
		require.NoError(t, a.put(t, token))
		a.settings.Roles = a.settings.GetRoles()[1:]
		require.NoError(t, a.save(t, ""))
		requireCode(t, connect.CodePermissionDenied, a.put(t, session))
		requireCode(t, connect.CodeUnauthenticated, a.put(t, token))
		requireCode(t, connect.CodeUnauthenticated, ended())
		a.settings.Roles = nil
		require.NoError(t, a.save(t, ""))
		requireCode(t, connect.CodeUnauthenticated, a.check(t, session))
	})
	t.Run("a person's push target is paused when no role can manage it", func(t *testing.T) {
		a := c.tenant(t)
		for _, queue := range []string{"a", "b"} {
			_, err := client(flotillav1connect.NewPushServiceClient, a.url, a.signIn(t, "ann")).SetPushTarget(t.Context(), &flotillav1.SetPushTargetRequest{
				Queue: queue, Settings: &flotillav1.PushSettings{Url: string(c.provider)},
			})
			require.NoError(t, err)
		}
		paused := func() (queues []string) {
			list, err := client(flotillav1connect.NewPushServiceClient, a.url, a.key).ListPushTargets(t.Context(), &flotillav1.ListPushTargetsRequest{})
			require.NoError(t, err)
			for _, target := range list.GetTargets() {
				if target.GetPauseReason() != 0 {
					queues = append(queues, target.GetQueue())
				}
			}
			return queues
		}
		require.Empty(t, paused())
		for i, action := range []tenancy.Action{tenancy.ActionQueuePush, tenancy.ActionQueueReceive} {
			a.settings.Roles[i].Permissions = tenancy.Permissions{{Actions: action, Prefix: []byte("b")}}.Proto()
		}
		require.NoError(t, a.save(t, ""))
		require.Equal(t, []string{"a"}, paused())
		_, err := a.sso(a.key).DeleteSSOProvider(t.Context(), &flotillav1.DeleteSSOProviderRequest{})
		require.NoError(t, err)
		require.Equal(t, []string{"a", "b"}, paused())
	})
	t.Run("a person's oldest session is replaced", func(t *testing.T) {
		a := c.tenant(t)
		oldest := a.signIn(t, "ann")
		for range 20 {
			require.NoError(t, a.check(t, oldest))
			a.signIn(t, "ann")
		}
		requireCode(t, connect.CodeUnauthenticated, a.check(t, oldest))
		require.Len(t, a.stored(t), 20)
	})
}

func TestIntegrationRefreshOfSSOSessions(t *testing.T) {
	c := newCluster(t)
	t.Run("concurrent requests use each refresh token once", func(t *testing.T) {
		a := c.tenant(t)
		session, onFirst := a.signIn(t, "ann"), *a
		onFirst.url = c.first.APIURL()
		for round := range 3 {
			c.advance(15 * time.Minute)
			var calls errgroup.Group
			for range 8 {
				calls.Go(func() error { return a.put(t, session) })
				calls.Go(func() error { return onFirst.put(t, session) })
			}
			require.NoError(t, calls.Wait())
			require.EqualValues(t, round+1, c.post(t, "/control", object{})["refreshes"])
		}
	})
	t.Run("a role that the provider removes applies within 15 minutes", func(t *testing.T) {
		a := c.tenant(t)
		c.control(t, object{"idToken": object{"groups": []string{"admins"}}}) // refreshed ID tokens repeat the old claims
		session := a.signIn(t, "ann")
		c.setGroups(t, "ann", "readers")
		require.NoError(t, a.put(t, session))
		c.advance(15 * time.Minute)
		requireCode(t, connect.CodePermissionDenied, a.put(t, session))
		c.setGroups(t, "ann")
		c.advance(15 * time.Minute)
		requireCode(t, connect.CodeUnauthenticated, a.check(t, session))
		require.Contains(t, a.audit(t), `session ended: the claim "groups" was not sent`)
	})
	t.Run("a clock that was ahead extends no session or role", func(t *testing.T) {
		a := c.tenant(t)
		refreshed, failed := a.signIn(t, "ann"), a.signIn(t, "ann")
		c.advance(6 * time.Hour)
		created := a.signIn(t, "ann")
		require.NoError(t, a.put(t, refreshed))
		c.control(t, object{"down": "/token"})
		require.ErrorContains(t, a.put(t, failed), "has not confirmed")
		c.control(t, object{"down": ""})

		c.advance(-5 * time.Hour)
		c.setGroups(t, "ann", "readers")
		requireCode(t, connect.CodePermissionDenied, a.put(t, refreshed))
		requireCode(t, connect.CodePermissionDenied, a.put(t, failed))
		requireCode(t, connect.CodeUnauthenticated, a.put(t, created))
	})
	t.Run("a session that is dated in the future can be listed and revoked", func(t *testing.T) {
		a := c.tenant(t)
		c.advance(time.Hour)
		session := a.signIn(t, "ann")
		c.advance(-time.Hour)

		list, err := a.sso(a.key).ListSSOSessions(t.Context(), &flotillav1.ListSSOSessionsRequest{})
		require.NoError(t, err)
		_, err = a.sso(a.key).RevokeSSOSessions(t.Context(), &flotillav1.RevokeSSOSessionsRequest{Target: &flotillav1.RevokeSSOSessionsRequest_Person{Person: "ann@example.com"}})
		require.NoError(t, err)
		c.advance(time.Hour)
		requireCode(t, connect.CodeUnauthenticated, a.put(t, session))
		require.Len(t, list.GetSessions(), 1)
	})
	t.Run("a claim that is only in the ID token is refreshed from there", func(t *testing.T) {
		a := c.tenant(t)
		c.setGroups(t, "ann")
		c.control(t, object{"idToken": object{"groups": []string{"admins"}}})
		session := a.signIn(t, "ann")
		c.control(t, object{"idToken": object{"groups": []string{"readers"}}})
		c.advance(15 * time.Minute)
		requireCode(t, connect.CodePermissionDenied, a.put(t, session))
	})
	t.Run("an idle stream is refreshed, until the account is disabled", func(t *testing.T) {
		a := c.tenant(t)
		ended := a.watch(t, a.signIn(t, "ann"))
		c.advance(5 * time.Minute)
		eventually(t, func() bool { s := a.stored(t)[0]; return s.GetRefreshTimeMs() > s.GetCreateTimeMs() })
		c.control(t, object{"accounts": object{"ann": nil}})
		c.advance(5 * time.Minute)
		requireCode(t, connect.CodeUnauthenticated, ended())
		require.Empty(t, a.stored(t))
	})
	t.Run("a session ends if the provider requires a new sign-in", func(t *testing.T) {
		a := c.tenant(t)
		session := a.signIn(t, "ann")
		c.control(t, object{"tokenError": "interaction_required"})
		c.advance(15 * time.Minute)
		require.ErrorContains(t, a.put(t, session), "flotilla login")
		require.Empty(t, a.stored(t))
	})
	for _, path := range []string{"/token", "/me"} { // a refresh calls /me (UserInfo) after /token has rotated the refresh token
		t.Run("an outage of "+path+" suspends a session", func(t *testing.T) {
			a := c.tenant(t)
			session := a.signIn(t, "ann")
			c.control(t, object{"down": path})
			c.advance(6 * time.Minute)
			require.NoError(t, a.put(t, session))
			eventually(t, func() bool { return a.stored(t)[0].GetRefreshFailed() })
			c.advance(9 * time.Minute)
			for range 50 { // more than the limit for failed logins
				require.ErrorContains(t, a.put(t, session), "has not confirmed")
			}
			var rejected *connect.Error
			require.ErrorAs(t, a.put(t, session), &rejected)
			require.Contains(t, string(rejected.Details()[0].Bytes()), "unconfirmed", "the console keeps such a session")
			c.control(t, object{"down": ""})
			c.advance(time.Minute)
			require.NoError(t, a.put(t, session))
		})
	}
	for name, row := range map[string]struct {
		metadata object
		lifetime time.Duration
	}{"a session expires": {object{}, 12 * time.Hour}, "no refresh token": {object{"grant_types": []string{"authorization_code"}}, 15 * time.Minute}} {
		t.Run(name, func(t *testing.T) {
			a := c.tenant(t)
			a.register(t, row.metadata)
			session := a.signIn(t, "ann")
			c.advance(row.lifetime - time.Minute)
			ended := a.watch(t, session)
			c.advance(time.Minute)
			require.ErrorContains(t, a.put(t, session), "flotilla login")
			requireCode(t, connect.CodeUnauthenticated, ended())
			a.signIn(t, "bob")
			require.Len(t, a.stored(t), 2, "a jump of the clock rejects a session, but does not delete it")
		})
	}
}
