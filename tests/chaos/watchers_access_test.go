package chaos

import (
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/golang-jwt/jwt/v5"
	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// A guest is a credential that loses its access while its watchers are open. Each SDK has a client with it.
type guest struct {
	name, secret string
	// deny takes the access away. allow gives it back, and is nil if that is not possible.
	deny, allow func()
	watchers    []*watcher
}

func permitting(actions ...flotillav1.Action) []*flotilla.Permission {
	return []*flotilla.Permission{{Actions: actions}}
}

func watcherPermissions() []*flotilla.Permission {
	return permitting(flotilla.ActionServiceResolve, flotilla.ActionConfigRead)
}

func (f *watchedFleet) createGuests() {
	withKey := func(name string) (*guest, string) {
		key, secret, err := f.client.CreateAPIKey(f.patient(), flotilla.APIKeySpec{Permissions: watcherPermissions()})
		require.NoError(f.t, err)
		return &guest{name: name, secret: secret}, key.ID
	}
	revoked, revokedID := withKey("revoked")
	revoked.deny = func() { require.NoError(f.t, f.client.RevokeAPIKey(f.patient(), revokedID)) }

	rotated, rotatedID := withKey("rotated")
	rotated.deny = func() {
		_, _, _, err := f.client.RotateAPIKey(f.patient(), rotatedID, 0)
		require.NoError(f.t, err)
	}

	unlisted, unlistedID := withKey("unlisted")
	allowOnly := func(ranges ...string) {
		callAnyNode[flotillav1.SetAllowListRequest, flotillav1.SetAllowListResponse](f.fleet, flotillav1connect.SettingsServiceSetAllowListProcedure,
			&flotillav1.SetAllowListRequest{KeyId: unlistedID, Ranges: ranges})
	}
	unlisted.deny, unlisted.allow = func() { allowOnly("192.0.2.0/24") }, func() { allowOnly() }

	f.guests = []*guest{revoked, rotated, unlisted, f.guestWithToken()}
	for _, g := range f.guests {
		f.awaitAccess(g, true)
	}
}

// guestWithToken returns a guest whose permissions come from an issuer's rule. Its token stays valid when the rule changes.
func (f *watchedFleet) guestWithToken() *guest {
	const issuer = "https://ci.example"
	public, private, err := ed25519.GenerateKey(nil)
	require.NoError(f.t, err)
	keys, err := json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: public, KeyID: "one"}}})
	require.NoError(f.t, err)
	grant := func(permissions []*flotilla.Permission) {
		rule := &flotillav1.IssuerRule{Claims: map[string]string{"sub": "watcher"}, Permissions: permissions}
		callAnyNode[flotillav1.SetIssuerRequest, flotillav1.SetIssuerResponse](f.fleet, flotillav1connect.TenantServiceSetIssuerProcedure,
			&flotillav1.SetIssuerRequest{Issuer: &flotillav1.Issuer{Name: "ci", Issuer: issuer, Jwks: string(keys), Rules: []*flotillav1.IssuerRule{rule}}})
	}
	token := jwt.NewWithClaims(jwt.SigningMethodEdDSA, jwt.MapClaims{
		"iss": issuer, "aud": "flotilla:" + f.c.Info.Tenant, "sub": "watcher", "exp": time.Now().Add(time.Hour).Unix(),
	})
	token.Header["kid"] = "one"
	g := &guest{name: "demoted", deny: func() { grant(permitting(flotilla.ActionRead)) }, allow: func() { grant(watcherPermissions()) }}
	g.secret, err = token.SignedString(private)
	require.NoError(f.t, err)
	g.allow()
	return g
}

// deny takes the access of all guests away. Once every node and their clients know that, they must get no later write.
func (f *watchedFleet) deny() {
	for _, g := range f.guests {
		g.deny()
	}
	for _, g := range f.guests {
		f.awaitAccess(g, false)
		for _, p := range f.programs {
			rejected := func() bool { return slices.Contains(f.yields.take(g.clientName(p.sdk)), "rejected") }
			require.True(f.t, poll(2*outageMax, rejected), "%s is still connected", g.clientName(p.sdk))
		}
		for _, w := range g.watchers {
			w.allowed = len(w.states)
		}
	}
}

// allow gives the access back where that is possible. Those watchers must then catch up.
func (f *watchedFleet) allow() {
	for _, g := range f.guests {
		if g.allow == nil {
			continue
		}
		for _, w := range g.watchers {
			w.check(f.t, f.yields.take(w.Name))
			w.allowed = 0
		}
		g.allow()
	}
}

func (g *guest) clientName(sdk string) string { return "the " + g.name + " " + sdk + " client" }

// awaitAccess waits until every node accepts, or rejects, a guest.
func (f *watchedFleet) awaitAccess(g *guest, allowed bool) {
	for _, url := range f.c.APIURLs(0) {
		client, err := flotilla.New(flotilla.Config{URL: url, APIKey: g.secret, AttemptsMax: 1})
		require.NoError(f.t, err)
		found := poll(outageMax, func() bool {
			_, err = client.Namespace(fleetNamespace).Registry.Resolve(f.patient(), smallService, nil)
			return allowed && err == nil || !allowed && accessDenied(err)
		})
		require.True(f.t, found, "%s: %v", g.name, err)
		require.NoError(f.t, client.Close())
	}
}

// accessDenied reports whether an error is about the client's credential. The server limits the attempts with invalid keys.
func accessDenied(err error) bool {
	return errors.Is(err, flotilla.ErrUnauthenticated) || errors.Is(err, flotilla.ErrPermissionDenied) || errors.Is(err, flotilla.ErrAddressNotAllowed) ||
		err != nil && strings.Contains(err.Error(), "failed_logins")
}
