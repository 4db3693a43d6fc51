package sso

import (
	"net/http"
	"net/url"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

func TestIntegrationDifferencesBetweenIdentityProvidersAreHandled(t *testing.T) {
	c := newCluster(t)
	t.Run("UserInfo is skipped only by the setting", func(t *testing.T) {
		a := c.tenant(t)
		c.control(t, object{"idToken": object{"groups": []string{"admins"}}})
		earlier := a.signIn(t, "bob")
		c.control(t, object{"userInfo": "rejects"})
		require.ErrorContains(t, a.trySignIn(t, "ann", nil), "--skip-userinfo")
		a.settings.Compatibility = &flotillav1.SSOCompatibility{SkipUserinfo: true}
		require.NoError(t, a.save(t, ""))
		require.Contains(t, a.audit(t), "skip UserInfo: true")
		session := a.signIn(t, "ann")
		c.advance(15 * time.Minute)
		require.NoError(t, a.put(t, session))
		require.NoError(t, a.put(t, earlier), "its groups now come from the ID token")

		c.control(t, object{"bareRefresh": true})
		c.advance(15 * time.Minute)
		require.ErrorContains(t, a.put(t, session), "no ID token")
	})
	t.Run("a signed UserInfo response is verified", func(t *testing.T) {
		a := c.tenant(t)
		a.register(t, object{"userinfo_signed_response_alg": "RS256"})
		session := a.signIn(t, "ann")
		c.advance(15 * time.Minute)
		require.NoError(t, a.put(t, session))
		c.control(t, object{"userInfo": object{"exp": nil}})
		a.signIn(t, "ann")
		for want, claims := range map[string]object{
			"expected audience": {"aud": "other"}, "different provider": {"iss": "https://other.invalid"}, "another person": {"sub": "bob"}, "has expired": {"exp": 1},
		} {
			c.control(t, object{"userInfo": claims})
			require.ErrorContains(t, a.trySignIn(t, "ann", nil), want)
		}
		c.control(t, object{"userInfo": object{}, "forgeUserInfo": true})
		require.ErrorContains(t, a.trySignIn(t, "ann", nil), "signature")
	})
	t.Run("forbidden scopes are omitted", func(t *testing.T) {
		a := c.tenant(t)
		a.register(t, object{"scope": "openid email"})
		c.control(t, object{"idToken": object{"groups": []string{"admins"}}})
		require.ErrorContains(t, a.trySignIn(t, "ann", nil), "--omit-scopes")
		a.settings.Compatibility = &flotillav1.SSOCompatibility{OmitScopes: []string{"profile", "offline_access"}}
		require.NoError(t, a.save(t, ""))
		var asked url.Values
		require.NoError(t, a.trySignIn(t, "ann", func(at *url.URL) {
			if at.Path == "/auth" {
				asked = at.Query()
			}
		}))
		require.Equal(t, "email openid", asked.Get("scope"))
		require.False(t, asked.Has("prompt"))
	})
	t.Run("a client that does not know the settings keeps them", func(t *testing.T) {
		a := c.tenant(t)
		a.settings.Compatibility = &flotillav1.SSOCompatibility{SkipUserinfo: true, OmitScopes: []string{"profile", "email", "profile"}}
		require.NoError(t, a.save(t, ""))
		a.settings.Compatibility, a.settings.Roles = nil, a.settings.GetRoles()[:1]
		require.NoError(t, a.save(t, ""))
		kept := a.get(t).GetProvider().GetCompatibility()
		require.True(t, kept.GetSkipUserinfo())
		require.Equal(t, []string{"email", "profile"}, kept.GetOmitScopes())

		a.settings.Scopes = []string{"profile"}
		require.ErrorContains(t, a.save(t, ""), "which is in omit_scopes")
		a.settings.Compatibility = &flotillav1.SSOCompatibility{OmitScopes: []string{"openid"}}
		requireCode(t, connect.CodeInvalidArgument, a.save(t, ""))
		a.settings.Compatibility = &flotillav1.SSOCompatibility{}
		require.NoError(t, a.save(t, ""))
		require.Nil(t, a.get(t).GetProvider().GetCompatibility())
	})
	for name, row := range map[string]struct {
		refreshed object
		works     bool
	}{
		"amr and acr carry over":         {object{"hd": "example.com"}, true},
		"a new amr replaces the old":     {object{"hd": "example.com", "amr": []string{"pwd"}}, false},
		"an empty amr replaces the old":  {object{"hd": "example.com", "amr": []string{}}, false},
		"other claims do not carry over": {object{"amr": []string{"mfa"}, "acr": "gold"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			a := c.tenant(t)
			a.settings.Roles[0].Claims = map[string]string{"amr": "mfa", "acr": "gold", "hd": "example.com"}
			require.NoError(t, a.save(t, ""))
			c.control(t, object{"idToken": object{"amr": []string{"pwd", "mfa"}, "acr": "gold", "hd": "example.com"}})
			session := a.signIn(t, "ann")
			c.control(t, object{"idToken": row.refreshed})
			for range 2 {
				c.advance(15 * time.Minute)
				err := a.put(t, session)
				require.Equal(t, row.works, err == nil, "%v", err)
			}
		})
	}
}

func TestIntegrationOnlyPermanentTokenRefreshErrorsEndAnSSOSession(t *testing.T) {
	c := newCluster(t)
	for code, row := range map[string]struct {
		status int
		ends   bool
	}{
		"invalid_request":         {http.StatusBadRequest, true}, // Dex returns this after the user signs in a second time
		"mfa_required":            {http.StatusForbidden, true},  // returned by Auth0
		"invalid_client":          {http.StatusUnauthorized, false},
		"too_many_requests":       {http.StatusTooManyRequests, false},
		"temporarily_unavailable": {http.StatusBadRequest, false},
		"access_denied":           {http.StatusBadGateway, false},
	} {
		t.Run(code, func(t *testing.T) {
			a := c.tenant(t)
			session, why := a.signIn(t, "ann"), `"`+code+`": "cannot use [redacted]"`
			c.control(t, object{"tokenError": code, "tokenStatus": row.status})
			c.advance(15 * time.Minute)
			err := a.put(t, session)
			requireCode(t, connect.CodeUnauthenticated, err)
			if row.ends {
				require.ErrorContains(t, err, why)
				require.ErrorContains(t, err, "flotilla login")
				require.Contains(t, a.audit(t), "sso.Refresh session ended: the provider rejected the refresh token with "+why)
				require.Empty(t, a.stored(t))
				return
			}
			refreshError := func() string {
				list, err := a.sso(a.key).ListSSOSessions(t.Context(), &flotillav1.ListSSOSessionsRequest{})
				require.NoError(t, err)
				require.Len(t, list.GetSessions(), 1)
				return list.GetSessions()[0].GetRefreshError()
			}
			require.Contains(t, refreshError(), why)
			c.control(t, object{"tokenError": ""})
			c.advance(time.Minute)
			require.NoError(t, a.put(t, session))
			require.Empty(t, refreshError())
		})
	}
}
