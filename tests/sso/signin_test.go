package sso

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/oauth2"

	"github.com/flotillakv/flotilla/tenancy"
)

func TestIntegrationInvalidSignInAttemptsAreRejected(t *testing.T) {
	c := newCluster(t)
	for name, row := range map[string]struct {
		edit    func(*url.URL)
		control object
		want    string
	}{
		"wrong state":                      {edit: setting("/callback", "state", "AAAA"), want: "not started here"},
		"no state":                         {edit: setting("/callback", "state", ""), want: "not started here"},
		"wrong nonce":                      {edit: setting("/auth", "nonce", "other"), want: "wrong nonce"},
		"wrong challenge":                  {edit: setting("/auth", "code_challenge", strings.Repeat("a", 43)), want: "invalid_grant"},
		"plain challenge":                  {edit: setting("/authorize", "code_challenge_method", "plain"), want: "S256"},
		"wrong code":                       {edit: setting("/callback", "code", "other"), want: "invalid_grant"},
		"oversized code":                   {edit: setting("/callback", "code", strings.Repeat("a", 20_000)), want: "16 KiB"},
		"response of another issuer":       {edit: setting("/callback", "iss", "https://other.invalid"), want: "another provider"},
		"provider's error":                 {edit: setting("/callback", "error", "access_denied"), want: `returned "access_denied"`},
		"wrong redirect address of client": {edit: setting("/authorize", "redirect_uri", "https://other.invalid/console/"), want: "not allowed"},
		"wrong redirect address of node":   {edit: setting("/auth", "redirect_uri", returnTo), want: "invalid_redirect_uri"},
		"wrong audience":                   {control: object{"idToken": object{"aud": "other"}}, want: "expected audience"},
		"wrong authorized party":           {control: object{"idToken": object{"azp": "other"}}, want: "another client"},
		"wrong issuer":                     {control: object{"idToken": object{"iss": "https://other.invalid"}}, want: "different provider"},
		"wrong subject":                    {control: object{"idToken": object{"sub": "other"}}, want: "another person"},
		"expired ID token":                 {control: object{"idToken": object{"exp": 1}}, want: "expired"},
		"wrong signature":                  {control: object{"idToken": object{}, "forge": true}, want: "signature"},
		"no role": {
			control: object{"accounts": object{"ann": object{"groups": []string{"sales"}}}},
			want:    `no role matches ann@example.com: the claim "groups" is ["sales"], which does not match the role admins or readers`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			a := c.tenant(t)
			before := a.audit(t)
			if row.control != nil {
				c.control(t, row.control)
			}
			require.ErrorContains(t, a.trySignIn(t, "ann", row.edit), row.want)
			require.Empty(t, a.stored(t))
			if name == "no role" {
				require.Contains(t, a.audit(t), "/ann@example.com sso.SignIn sign-in denied")
			} else {
				require.Equal(t, before, a.audit(t))
			}
		})
	}
	t.Run("a code works once, and only for the client that started the sign-in", func(t *testing.T) {
		a := c.tenant(t)
		code, err := a.authorize(t, "ann", nil)
		require.NoError(t, err)
		for _, wrong := range []oauth2.AuthCodeOption{oauth2.VerifierOption("other"), oauth2.SetAuthURLParam("redirect_uri", returnTo+"2")} {
			_, err = a.exchange(t, code, wrong)
			require.ErrorContains(t, err, "not started here")
		}
		_, err = a.exchange(t, code)
		require.NoError(t, err)
		_, err = a.exchange(t, code)
		require.ErrorContains(t, err, "invalid_grant")
		eventually(t, func() bool {
			_, err := a.exchange(t, "guess")
			return strings.Contains(err.Error(), tenancy.LimitFailedLogins)
		})
	})
	t.Run("the Host header is ignored", func(t *testing.T) {
		a := c.tenant(t)
		request, err := http.NewRequest(http.MethodGet, a.oauth().AuthCodeURL("s", oauth2.S256ChallengeOption(verifier)), http.NoBody)
		require.NoError(t, err)
		request.Host = "other.invalid"
		response, err := http.DefaultTransport.RoundTrip(request)
		require.NoError(t, err)
		defer response.Body.Close()
		next, err := response.Location()
		require.NoError(t, err)
		require.Equal(t, c.first.APIURL()+"/sso/tenants/"+a.name+"/callback", next.Query().Get("redirect_uri"))
	})
	t.Run("a sign-in expires", func(t *testing.T) {
		a := c.tenant(t)
		code, err := a.authorize(t, "ann", nil)
		require.NoError(t, err)
		c.advance(10 * time.Minute)
		_, err = a.exchange(t, code)
		require.ErrorContains(t, err, "expired")
	})
}

func TestIntegrationSignInWithTheOAuthDeviceFlow(t *testing.T) {
	c := newCluster(t)
	a := c.tenant(t)
	start := func() *oauth2.DeviceAuthResponse {
		code, err := a.oauth().DeviceAuth(t.Context())
		require.NoError(t, err)
		return code
	}
	poll := func(code *oauth2.DeviceAuthResponse) (string, error) {
		return a.exchange(t, "", oauth2.SetAuthURLParam("grant_type", "urn:ietf:params:oauth:grant-type:device_code"), oauth2.SetAuthURLParam("device_code", code.DeviceCode))
	}
	approved, denied, late := start(), start(), start()
	_, err := poll(approved)
	require.ErrorContains(t, err, "authorization_pending")
	require.Empty(t, a.stored(t))
	require.ErrorContains(t, a.trySignIn(t, "ann", setting("/authorize", "user_code", approved.UserCode[1:])), "mistyped")

	a.approve(t, "ann", " "+strings.ToLower(approved.UserCode))
	require.ErrorContains(t, a.trySignIn(t, "bob", setting("/authorize", "user_code", approved.UserCode)), "already been used")
	session, err := poll(approved)
	require.NoError(t, err)
	again, err := poll(approved)
	require.NoError(t, err)
	require.Equal(t, session, again)

	c.setGroups(t, "bob", "sales")
	require.ErrorContains(t, a.trySignIn(t, "bob", setting("/authorize", "user_code", denied.UserCode)), "no role matches")
	_, err = poll(denied)
	require.ErrorContains(t, err, "access_denied: no role matches bob@example.com")

	_, err = poll(late)
	require.ErrorContains(t, err, "authorization_pending")
	c.advance(time.Hour)
	_, err = poll(late)
	require.ErrorContains(t, err, "expired_token")
	require.NoError(t, a.put(t, session))
}
