package sso

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"sync"
	"time"

	gooidc "github.com/coreos/go-oidc/v3/oidc"
	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/oauth2"

	"github.com/flotillakv/flotilla/gateway/outbound/egress"
	"github.com/flotillakv/flotilla/gateway/outbound/oidc"
)

const (
	// discoveryKept is how long a discovery document is cached, and failureKept how long a failure is.
	discoveryKept = 10 * time.Minute
	failureKept   = 5 * time.Second
	// requestTimeout limits each request to a provider.
	requestTimeout   = 5 * time.Second
	responseBytesMax = 256 << 10
	urlBytesMax      = 512
)

// providers discovers the endpoints of providers, and caches them by issuer.
type providers struct {
	keys   *oidc.Keys
	http   *http.Client
	now    func() time.Time
	cached *lru.Cache[string, *discovery]
}

// discovery is a cache entry. Concurrent callers share one fetch.
type discovery struct {
	started time.Time
	result  func() (*endpoints, error)
}

// endpoints is the part of a discovery document that sign-ins need.
type endpoints struct {
	oauth       oauth2.Endpoint
	userInfoURL string
	// scopes are the defaultScopes that the provider supports.
	scopes []string
	// namesIssuer is true if every authorization response must have the "iss" parameter (RFC 9207).
	namesIssuer bool
}

func newProviders(keys *oidc.Keys, now func() time.Time) *providers {
	cached, _ := lru.New[string, *discovery](cachedMax) // fails only for a size of 0
	client := keys.Client()
	client.Transport, client.Timeout = boundedTransport{client.Transport}, requestTimeout
	return &providers{keys: keys, http: client, now: now, cached: cached}
}

// find returns an issuer's endpoints, usually from the cache.
func (p *providers) find(ctx context.Context, issuer string) (*endpoints, error) {
	if d, ok := p.cached.Get(issuer); ok {
		found, err := d.result()
		if age := p.now().Sub(d.started); age < failureKept || err == nil && age < discoveryKept {
			return found, err
		}
	}
	d := &discovery{p.now(), sync.OnceValues(func() (*endpoints, error) { return p.discover(context.WithoutCancel(ctx), issuer) })}
	p.cached.Add(issuer, d)
	return d.result()
}

func (p *providers) discover(ctx context.Context, issuer string) (*endpoints, error) {
	ctx = gooidc.ClientContext(ctx, p.http)
	found, err := gooidc.NewProvider(ctx, issuer)
	var document struct {
		Scopes      []string `json:"scopes_supported"`
		AuthMethods []string `json:"token_endpoint_auth_methods_supported"`
		NamesIssuer bool     `json:"authorization_response_iss_parameter_supported"`
	}
	if err == nil {
		err = found.Claims(&document)
	}
	if mismatch, ok := errors.AsType[*gooidc.IssuerMismatchError](err); ok {
		return nil, fmt.Errorf("the provider calls itself %.200q, which must match the issuer exactly", mismatch.Discovered)
	}
	if err != nil {
		return nil, requestError("fetch the discovery document", err)
	}
	// Only these URLs are kept, because the whole document can be large.
	e := &endpoints{
		oauth:       oauth2.Endpoint{AuthURL: found.Endpoint().AuthURL, TokenURL: found.Endpoint().TokenURL},
		userInfoURL: found.UserInfoEndpoint(), namesIssuer: document.NamesIssuer,
	}
	if !secureURL(e.oauth.AuthURL) || !secureURL(e.oauth.TokenURL) || e.userInfoURL != "" && !secureURL(e.userInfoURL) {
		return nil, errors.New("the discovery document must have HTTPS URLs for the authorization, token and UserInfo endpoints")
	}
	// Automatic detection would repeat a failed request in the other style, and so use a code or refresh token twice.
	e.oauth.AuthStyle = oauth2.AuthStyleInHeader
	if slices.Contains(document.AuthMethods, "client_secret_post") && !slices.Contains(document.AuthMethods, "client_secret_basic") {
		e.oauth.AuthStyle = oauth2.AuthStyleInParams
	}
	for _, scope := range defaultScopes() {
		if len(document.Scopes) == 0 || slices.Contains(document.Scopes, scope) {
			e.scopes = append(e.scopes, scope)
		}
	}
	return e, nil
}

// defaultScopes are requested besides "openid", unless the provider lacks them or the settings omit them.
func defaultScopes() []string {
	return []string{gooidc.ScopeEmail, gooidc.ScopeProfile, gooidc.ScopeOfflineAccess}
}

// requestError describes a failed request. It omits the response body, which the libraries include, so that a tenant
// cannot use errors to read other servers.
func requestError(action string, err error) error {
	if rejected, ok := errors.AsType[*oauth2.RetrieveError](err); ok && rejected.ErrorCode != "" {
		return fmt.Errorf("%s: the provider returned %.50q: %.300q", action, rejected.ErrorCode, rejected.ErrorDescription)
	}
	if errors.Is(err, egress.ErrNotPublic) {
		return fmt.Errorf("%s: %w, and the node runs without --allow-private-issuers", action, egress.ErrNotPublic)
	}
	if failed, ok := errors.AsType[*url.Error](err); ok {
		return fmt.Errorf("%s: %.300s", action, failed.Err.Error())
	}
	return fmt.Errorf("%s: the provider returned an error status or an invalid response", action)
}

// secureURL reports whether a URL uses HTTPS, or stays on this machine.
func secureURL(text string) bool {
	at, err := url.Parse(text)
	return err == nil && len(text) <= urlBytesMax && at.Hostname() != "" && at.User == nil && at.Fragment == "" && (at.Scheme == "https" || isLoopback(at))
}

func isLoopback(at *url.URL) bool {
	address, _ := netip.ParseAddr(at.Hostname())
	return at.Scheme == "http" && (address.IsLoopback() && address.Zone() == "" || at.Hostname() == "localhost")
}

// boundedTransport limits the size of responses, which go-oidc reads in full.
type boundedTransport struct{ http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (t boundedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := t.RoundTripper.RoundTrip(r)
	if err == nil {
		response.Body = http.MaxBytesReader(nil, response.Body, responseBytesMax)
	}
	return response, err
}
