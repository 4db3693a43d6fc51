package intercept

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/golang-jwt/jwt/v5"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/catalog/masterkeys"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// records is a fake catalog that records its lookups.
type records struct {
	keys    map[string]*tenants.APIKey
	tenants map[tenancy.TenantID]*tenants.Tenant
	signers map[string]*masterkeys.TokenKey
	issuers map[tenancy.TenantID]*tenants.Issuers
	down    error
	looked  []string
}

func find[K comparable, V any](r *records, what string, in map[K]*V, key K, absent error) (*V, error) {
	r.looked = append(r.looked, what)
	if r.down != nil {
		return nil, r.down
	}
	if found, ok := in[key]; ok {
		return found, nil
	}
	return nil, absent
}

func (r *records) APIKey(_ context.Context, id string) (*tenants.APIKey, error) {
	return find(r, "key", r.keys, id, tenancy.ErrUnauthenticated)
}

func (r *records) Tenant(_ context.Context, id tenancy.TenantID) (*tenants.Tenant, error) {
	return find(r, "tenant", r.tenants, id, tenancy.ErrTenantNotFound)
}

func (r *records) TokenKey(_ context.Context, id string) (*masterkeys.TokenKey, error) {
	return find(r, "token key", r.signers, id, tenancy.ErrUnauthenticated)
}

func (r *records) Issuers(_ context.Context, id tenancy.TenantID) (*tenants.Issuers, error) {
	r.looked = append(r.looked, "issuers")
	if found, ok := r.issuers[id]; ok && r.down == nil {
		return found, nil
	}
	return &tenants.Issuers{}, r.down
}

// fixture is an Authenticator with a fake catalog that contains one tenant and one API key.
type fixture struct {
	*Authenticator
	records *records
	now     time.Time
	key     *tenants.APIKey
	text    string
	signer  auth.TokenKey
}

const fixtureCluster = "5a0c4b3e-7f35-4f0f-8d2a-0c8b6a4f2d10"

func newFixture(t *testing.T) *fixture {
	t.Helper()
	key, text, err := auth.GenerateAPIKey(rand.Reader)
	require.NoError(t, err)
	hash := key.Hash()
	id, seed, err := auth.GenerateTokenKey(rand.Reader)
	require.NoError(t, err)
	signer, err := auth.NewTokenKey(id, seed)
	require.NoError(t, err)
	f := &fixture{
		now: time.Unix(1_800_000_000, 0), text: text, signer: signer,
		key: &tenants.APIKey{ID: key.ID(), Tenant: "acme", SecretHash: hash[:], Permissions: tenancy.FullAccess()},
	}
	f.records = &records{
		keys:    map[string]*tenants.APIKey{key.ID(): f.key},
		tenants: map[tenancy.TenantID]*tenants.Tenant{"acme": {ID: "acme", State: tenants.Active, Weight: 3, Limits: tenancy.Limits{KeysMax: 7}}},
		signers: map[string]*masterkeys.TokenKey{id: {TokenKey: signer}},
		issuers: make(map[tenancy.TenantID]*tenants.Issuers),
	}
	now := func() time.Time { return f.now }
	f.Authenticator = NewAuthenticator(AuthConfig{
		Records: f.records, ClusterID: fixtureCluster, Guard: NewLoginLimiter(now, prometheus.NewRegistry()), Now: now,
	})
	return f
}

func (f *fixture) credential(t *testing.T, text string) (*tenancy.Principal, error) {
	t.Helper()
	return f.Credential(t.Context(), text, "")
}

func (f *fixture) token(t *testing.T, change func(*auth.Claims)) string {
	t.Helper()
	claims := auth.Claims{Tenant: "acme", KeyID: f.key.ID, Issued: f.now, Expire: f.now.Add(10 * time.Minute)}
	change(&claims)
	text, err := auth.SignToken(f.signer, TokenIssuer(fixtureCluster), claims)
	require.NoError(t, err)
	return text
}

func unchanged(*auth.Claims) {}

func TestAPIKeyCredential(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	p, err := f.credential(t, f.text)
	require.NoError(t, err)
	require.Equal(t, &tenancy.Principal{Tenant: "acme", KeyID: f.key.ID, Permissions: tenancy.FullAccess(), Limits: tenancy.Limits{KeysMax: 7}, Weight: 3}, p)

	f.key.Expire = f.now.Add(time.Second)
	_, err = f.credential(t, f.text)
	require.NoError(t, err)
	f.now = f.key.Expire
	_, err = f.credential(t, f.text)
	require.ErrorIs(t, err, tenancy.ErrUnauthenticated, "a key is invalid at its exact expiration time")
	f.key.Expire = time.Time{}

	for state, want := range map[internalv1.TenantState]error{
		tenants.Suspended: tenancy.ErrTenantSuspended, tenants.Deleting: tenancy.ErrTenantSuspended, tenants.Active: nil,
	} {
		f.records.tenants["acme"].State = state
		_, err = f.credential(t, f.text)
		require.ErrorIs(t, err, want)
	}
	delete(f.records.tenants, "acme")
	_, err = f.credential(t, f.text)
	require.Equal(t, tenancy.ErrUnauthenticated, err, "the key of a removed tenant is invalid")

	f.records.down = errors.New("the catalog cannot be reached")
	_, err = f.credential(t, f.text)
	require.Equal(t, f.records.down, err, "a catalog outage is not reported as an invalid key")
}

// Neither the catalog lookups nor the returned error may reveal whether an API key ID exists.
func TestUnknownKeyIDsAreIndistinguishable(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	secret := strings.Split(f.text, "_")[2]
	other := strings.Repeat("a", len(secret))
	expired := *f.key
	expired.ID, expired.Expire = strings.Repeat("b", 16), f.now
	ofGone := *f.key
	ofGone.ID, ofGone.Tenant = strings.Repeat("c", 16), "gone"
	f.records.keys[expired.ID], f.records.keys[ofGone.ID] = &expired, &ofGone
	for _, id := range []string{strings.Repeat("d", 16), f.key.ID, expired.ID, ofGone.ID} {
		f.records.looked = nil
		_, err := f.credential(t, "flk_"+id+"_"+other)
		require.Equal(t, tenancy.ErrUnauthenticated, err)
		require.Equal(t, []string{"key"}, f.records.looked, id)
	}
}

// TestEventStreamToken checks that a token issued for server-sent events is accepted only in the URL of an event stream. That must hold
// even after the token is cached.
func TestEventStreamToken(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	events := f.token(t, func(c *auth.Claims) { c.Events = true })
	for range 2 {
		p, err := f.Authenticate(t.Context(), Caller{EventsToken: events})
		require.NoError(t, err)
		require.Equal(t, f.key.ID, p.KeyID)
		_, err = f.Authenticate(t.Context(), Caller{Authorization: "Bearer " + events})
		require.ErrorIs(t, err, tenancy.ErrUnauthenticated)
		_, err = f.credential(t, events)
		require.ErrorIs(t, err, tenancy.ErrUnauthenticated)
		for _, other := range []string{f.token(t, unchanged), f.text, "ey"} {
			_, err = f.Authenticate(t.Context(), Caller{EventsToken: other})
			require.ErrorIs(t, err, tenancy.ErrUnauthenticated)
		}
	}
}

func TestTokenCredential(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	narrow := tenancy.Permissions{{Actions: tenancy.ActionRead}}
	text := f.token(t, func(c *auth.Claims) { c.Permissions = narrow })
	for range 2 { // the first call verifies the token, and the second uses the cache
		p, err := f.credential(t, text)
		require.NoError(t, err)
		require.True(t, p.FromToken)
		require.Equal(t, narrow, p.Permissions)
		require.Equal(t, f.now.Add(10*time.Minute), p.Expire)
		require.NoError(t, f.StillValid(tenancy.NewContext(t.Context(), p)))
	}
	p, err := f.credential(t, f.token(t, unchanged))
	require.NoError(t, err)
	require.Equal(t, tenancy.FullAccess(), p.Permissions, "a token without permissions inherits those of its API key")

	f.key.Expire = f.now.Add(time.Minute)
	p, err = f.credential(t, text)
	require.NoError(t, err)
	require.Equal(t, f.key.Expire, p.Expire, "the token expires with its API key")
	ctx := tenancy.NewContext(t.Context(), p)
	f.now = f.key.Expire
	_, err = f.credential(t, text)
	require.ErrorIs(t, err, tenancy.ErrUnauthenticated)
	require.ErrorIs(t, f.StillValid(ctx), tenancy.ErrUnauthenticated)
	f.key.Expire = time.Time{}
	f.key.Tenant = "other"
	_, err = f.credential(t, text)
	require.ErrorIs(t, err, tenancy.ErrUnauthenticated, "a key of another tenant")
	f.key.Tenant = "acme"
	_, err = f.credential(t, text)
	require.NoError(t, err)
	delete(f.records.keys, f.key.ID)
	_, err = f.credential(t, text)
	require.ErrorIs(t, err, tenancy.ErrUnauthenticated, "it was revoked")
	f.records.keys[f.key.ID] = f.key
	f.now = f.now.Add(time.Hour)
	_, err = f.credential(t, text)
	require.ErrorIs(t, err, tenancy.ErrUnauthenticated, "a cached token expires too")
}

// issuerToken returns a token from one of the tenant's issuers, signed with the fixture's key.
func (f *fixture) issuerToken(t *testing.T, url string) string {
	t.Helper()
	token := jwt.NewWithClaims(jwt.SigningMethodEdDSA, jwt.MapClaims{
		"iss": url, "aud": "flotilla:acme", "sub": "x", "exp": f.now.Add(time.Hour).Unix(),
	})
	token.Header["kid"] = "one"
	text, err := token.SignedString(f.signer.Private)
	require.NoError(t, err)
	return text
}

func (f *fixture) issuer(t *testing.T, name string, public ed25519.PublicKey) *flotillav1.Issuer {
	t.Helper()
	jwks, err := json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: public, KeyID: "one"}}})
	require.NoError(t, err)
	return &flotillav1.Issuer{
		Name: name, Issuer: "https://" + name + ".example", Audience: "flotilla:acme", Jwks: string(jwks),
		Rules: []*flotillav1.IssuerRule{{Claims: map[string]string{"sub": "x"}, Permissions: tenancy.Permissions{{Actions: tenancy.ActionWatch}}.Proto()}},
	}
}

func TestIssuerCredential(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	text := f.issuerToken(t, "https://ci.example")
	_, err := f.credential(t, text)
	require.ErrorIs(t, err, tenancy.ErrUnauthenticated, "the tenant has no issuer")

	f.records.issuers["acme"] = &tenants.Issuers{Revision: 5, List: []*flotillav1.Issuer{f.issuer(t, "other", f.signer.Public()), f.issuer(t, "ci", f.signer.Public())}}
	p, err := f.credential(t, text)
	require.NoError(t, err)
	require.Equal(t, &tenancy.Principal{
		Tenant: "acme", Issuer: "ci", IssuerRevision: 5, FromToken: true, Permissions: tenancy.Permissions{{Actions: tenancy.ActionWatch}},
		Expire: f.now.Add(time.Hour + time.Minute), Limits: tenancy.Limits{KeysMax: 7}, Weight: 3,
	}, p)
	require.Equal(t, "issuer:acme/ci", p.Actor())
	ctx := tenancy.NewContext(t.Context(), p)
	require.NoError(t, f.StillValid(ctx))

	f.records.tenants["acme"].State = tenants.Suspended
	_, err = f.credential(t, text)
	require.ErrorIs(t, err, tenancy.ErrTenantSuspended)
	require.ErrorIs(t, f.StillValid(ctx), tenancy.ErrTenantSuspended)
	f.records.tenants["acme"].State = tenants.Active

	stranger, _, err := ed25519.GenerateKey(rand.Reader)
	require.NoError(t, err)
	f.records.issuers["acme"] = &tenants.Issuers{Revision: 6, List: []*flotillav1.Issuer{f.issuer(t, "ci", stranger)}}
	require.ErrorIs(t, f.StillValid(ctx), tenancy.ErrUnauthenticated, "the issuer was changed")
	_, err = f.credential(t, text)
	require.ErrorIs(t, err, tenancy.ErrUnauthenticated, "changing the issuer invalidates its cached tokens")
}

// A cached token is verified again after a while, because the issuer may have retired its key.
func TestRetiredIssuerKeys(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	issuer := f.issuer(t, "ci", f.signer.Public())
	fetched := &fetchedKeys{text: issuer.GetJwks()}
	issuer.Jwks = ""
	f.tokens.keys = fetched
	f.records.issuers["acme"] = &tenants.Issuers{Revision: 5, List: []*flotillav1.Issuer{issuer}}
	text := f.issuerToken(t, "https://ci.example")
	_, err := f.credential(t, text)
	require.NoError(t, err)
	stranger, _, err := ed25519.GenerateKey(rand.Reader)
	require.NoError(t, err)
	fetched.text = f.issuer(t, "ci", stranger).GetJwks()
	f.now = f.now.Add(9 * time.Minute)
	_, err = f.credential(t, text)
	require.NoError(t, err)
	require.Equal(t, 1, fetched.asked, "the token was cached")
	f.now = f.now.Add(time.Minute)
	_, err = f.credential(t, text)
	require.ErrorIs(t, err, tenancy.ErrUnauthenticated)

	require.False(t, f.IssuerFailed(issuer))

	fetched.down = true
	_, err = f.credential(t, text)
	require.ErrorIs(t, err, tenancy.ErrUnauthenticated, "the client gets the usual authentication error")
	require.ErrorIs(t, err, tenancy.ErrIssuerUnreachable, "the error keeps its cause for the log")
	require.True(t, f.IssuerFailed(issuer))
	f.tokens.keys = nil
	_, err = f.credential(t, text)
	require.ErrorIs(t, err, tenancy.ErrUnauthenticated)
}

// fetchedKeys is a fake source of an OIDC issuer's signing keys.
type fetchedKeys struct {
	text  string
	asked int
	down  bool
}

func (k *fetchedKeys) Find(context.Context, string, string) (*auth.IssuerKeys, error) {
	k.asked++
	if k.down {
		return nil, tenancy.ErrIssuerUnreachable
	}
	return auth.ParseIssuerKeys([]byte(k.text))
}

func (k *fetchedKeys) Failed(string) bool { return k.down }

func TestCertificates(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	id := f.key.ID
	for name, good := range map[string]bool{
		id: true, "acme/default/" + id: true, "other/default/" + id: false, "acme/default": false,
		strings.Repeat("d", 16): false, "n1": false, "": false,
	} {
		_, err := f.Authenticate(t.Context(), Caller{CommonName: name})
		require.Equal(t, good, err == nil, "%q: %v", name, err)
		if !good {
			require.ErrorIs(t, err, tenancy.ErrUnauthenticated)
		}
	}
	_, err := f.Authenticate(t.Context(), Caller{CommonName: id, Authorization: "Bearer wrong"})
	require.ErrorIs(t, err, tenancy.ErrUnauthenticated, "the Authorization header takes precedence over the certificate")
	f.key.Expire = f.now
	_, err = f.Authenticate(t.Context(), Caller{CommonName: id})
	require.ErrorIs(t, err, tenancy.ErrUnauthenticated)
}

func TestRecheckingACredentialLoadsTheTenantsNewLimits(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	p, err := f.credential(t, f.text)
	require.NoError(t, err)
	ctx := tenancy.NewContext(t.Context(), p)
	f.records.tenants["acme"] = &tenants.Tenant{ID: "acme", State: tenants.Active, Weight: 5, Limits: tenancy.Limits{KeysMax: 9}}
	require.NoError(t, f.StillValid(ctx))
	renewed, ok := tenancy.FromContext(ctx)
	require.True(t, ok)
	require.Equal(t, 9, renewed.Limits.KeysMax)
	require.Equal(t, 5, renewed.Weight)
	delete(f.records.keys, f.key.ID)
	require.ErrorIs(t, f.StillValid(ctx), tenancy.ErrUnauthenticated)
	require.ErrorIs(t, f.StillValid(t.Context()), tenancy.ErrUnauthenticated, "the context has no principal")
}
