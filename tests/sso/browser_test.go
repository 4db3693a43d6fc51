package sso

import (
	"errors"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/oauth2"
)

// returnTo is the OAuth client's redirect URI. The browse function stops at this URI without connecting to it.
const returnTo = "http://127.0.0.1:1/callback"

// browse follows redirects like a browser, and signs in at the identity provider. The optional `edit` callback changes each URL before it
// is requested. The result is the query parameters of the final redirect to the OAuth client (returnTo), or the text of the first page
// that does not redirect.
func browse(t *testing.T, link, user string, edit func(*url.URL)) (result url.Values, page string) {
	t.Helper()
	jar, err := cookiejar.New(nil)
	require.NoError(t, err)
	browser := &http.Client{Jar: jar, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	at, err := url.Parse(link)
	require.NoError(t, err)
	for !strings.HasPrefix(at.String(), returnTo+"?") {
		if edit != nil {
			edit(at)
		}
		require.Equal(t, "127.0.0.1", at.Hostname(), "a redirect leaves this machine")
		method, form := http.MethodGet, ""
		if strings.HasPrefix(at.Path, "/interaction/") {
			method, form = http.MethodPost, "user="+user
		}
		request, err := http.NewRequest(method, at.String(), strings.NewReader(form))
		require.NoError(t, err)
		response, err := browser.Do(request)
		require.NoError(t, err)
		body, err := io.ReadAll(response.Body)
		require.NoError(t, errors.Join(err, response.Body.Close()))
		if at, err = response.Location(); err != nil {
			return nil, string(body)
		}
	}
	return at.Query(), ""
}

// The setting function returns a callback that browse uses to edit URLs. The callback sets a query parameter in each URL whose path has
// the given suffix.
func setting(suffix, name, value string) func(*url.URL) {
	return func(at *url.URL) {
		if query := at.Query(); strings.HasSuffix(at.Path, suffix) {
			query.Set(name, value)
			at.RawQuery = query.Encode()
		}
	}
}

const verifier = "the-verifier-of-the-client-that-starts-the-sign-in"

func (a *account) oauth() *oauth2.Config {
	return &oauth2.Config{RedirectURL: returnTo, Endpoint: oauth2.Endpoint{
		AuthURL: a.endpoints + "authorize", TokenURL: a.endpoints + "token", DeviceAuthURL: a.endpoints + "device", AuthStyle: oauth2.AuthStyleInParams,
	}}
}

// authorize returns the authorization code of a sign-in.
func (a *account) authorize(t *testing.T, user string, edit func(*url.URL)) (string, error) {
	t.Helper()
	result, page := browse(t, a.oauth().AuthCodeURL("state", oauth2.S256ChallengeOption(verifier)), user, edit)
	if !result.Has("code") {
		return "", errors.New(page + result.Get("error_description"))
	}
	require.Equal(t, "state", result.Get("state"))
	return result.Get("code"), nil
}

func (a *account) exchange(t *testing.T, code string, options ...oauth2.AuthCodeOption) (string, error) {
	t.Helper()
	token, err := a.oauth().Exchange(t.Context(), code, append([]oauth2.AuthCodeOption{oauth2.VerifierOption(verifier)}, options...)...)
	if rejected, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
		err = errors.New(rejected.ErrorCode + ": " + rejected.ErrorDescription)
	}
	if err != nil {
		return "", err
	}
	return token.AccessToken, nil
}

func (a *account) trySignIn(t *testing.T, user string, edit func(*url.URL)) error {
	t.Helper()
	code, err := a.authorize(t, user, edit)
	if err == nil {
		_, err = a.exchange(t, code)
	}
	return err
}

func (a *account) signIn(t *testing.T, user string) string {
	t.Helper()
	code, err := a.authorize(t, user, nil)
	require.NoError(t, err)
	session, err := a.exchange(t, code)
	require.NoError(t, err)
	return session
}

// approve signs in to approve a user code of the OAuth device flow. It checks that the browser gets no access token, because the token is
// meant for the device.
func (a *account) approve(t *testing.T, user, code string) {
	t.Helper()
	require.ErrorContains(t, a.trySignIn(t, user, setting("/authorize", "user_code", code)), "missing access_token")
}
