package intercept

import (
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// tokensKept is the size of the LRU cache of verified tokens. Verification costs more than the rest of
// admission.
const tokensKept = 16_384

// tokenHash is the SHA-256 of a token, by which it is known without being kept.
type tokenHash = [sha256.Size]byte

// issuerLookAgain is for how long a token of a tenant's issuer counts as verified: as
// long as the issuer's keys are kept.
const issuerLookAgain = 10 * time.Minute

// TokenIssuer returns the issuer name in a cluster's own tokens.
func TokenIssuer(clusterID string) string { return "flotilla:" + clusterID }

// tokens verifies tokens from gateways and from tenants' issuers. It caches only the verified claims, by
// token hash. The key, issuer and tenant are checked on each use.
type tokens struct {
	issuer  string
	records Records
	keys    IssuerKeys
	now     func() time.Time

	mu       sync.Mutex
	verified *simplelru.LRU[tokenHash, *verified]
}

// verified holds a token's verified claims.
type verified struct {
	claims auth.Claims
	// signer is the ID of the key that signed a token of this cluster.
	signer string
	// ofIssuer is the principal of a token of a tenant's issuer; nil for others.
	ofIssuer *tenancy.Principal
	expire   time.Time
	// lookAgain is when to reverify, if before expire. The issuer may have retired the signing key.
	lookAgain time.Time
}

func newTokens(cfg AuthConfig) *tokens {
	kept, _ := simplelru.NewLRU[tokenHash, *verified](tokensKept, nil) // it fails for a size of 0 alone
	return &tokens{issuer: TokenIssuer(cfg.ClusterID), records: cfg.Records, keys: cfg.Issuers, now: cfg.Now, verified: kept}
}

// limitedToken returns the principal of a token sent from an address. If events is true, the token came in
// an event stream's URL and must have been issued for that use.
func (a *Authenticator) limitedToken(ctx context.Context, text, address string, events bool) (*tenancy.Principal, error) {
	// A client that sends a token that has ended again and again keeps itself out,
	// and not all that is behind the same address.
	hash := sha256.Sum256([]byte(text))
	return limitLogins(a.limiter, address, string(hash[:]), func() (*tenancy.Principal, error) { return a.token(ctx, text, hash, events) })
}

// token finds the principal of a token of this hash.
func (a *Authenticator) token(ctx context.Context, text string, hash tokenHash, events bool) (*tenancy.Principal, error) {
	v, err := a.tokens.verify(ctx, text, hash)
	if err != nil {
		return nil, err
	}
	if v.claims.Events != events {
		return nil, auth.ErrBadToken
	}
	if v.ofIssuer != nil {
		tenant, err := a.tenant(ctx, v.ofIssuer.Tenant)
		if err != nil {
			return nil, err
		}
		principal := *v.ofIssuer
		principal.Limits, principal.Weight, principal.Number = tenant.Limits, tenant.Weight, tenant.Number
		principal.Visitor = isVisitor(ctx, &principal, events)
		return &principal, nil
	}
	principal, err := a.parentOf(ctx, &v.claims)
	if err != nil {
		return nil, err
	}
	principal.FromToken = true
	if len(v.claims.Permissions) > 0 {
		principal.Permissions = v.claims.Permissions
	}
	if principal.Expire.IsZero() || v.expire.Before(principal.Expire) {
		principal.Expire = v.expire
	}
	principal.Visitor = isVisitor(ctx, principal, events)
	return principal, nil
}

// isVisitor reports whether a token is used by a visitor of a tenant's web page. Administrators and signed-in people are not
// visitors, so that the console stays available.
func isVisitor(ctx context.Context, p *tenancy.Principal, events bool) bool {
	return (events || ctx.Value(fromBrowserKey{}) != nil) && p.Session == "" && !p.Permissions.Allow(tenancy.ActionAdmin, "", tenancy.AllKeys())
}

// parentOf returns the principal of the API key or session that a token was issued for.
func (a *Authenticator) parentOf(ctx context.Context, claims *auth.Claims) (*tenancy.Principal, error) {
	if claims.Session {
		return a.sessionOfToken(ctx, claims)
	}
	key, err := a.records.APIKey(ctx, claims.KeyID)
	if err != nil {
		return nil, err
	}
	if key.Tenant != claims.Tenant {
		return nil, auth.ErrBadToken
	}
	return a.principalOf(ctx, key)
}

// verify returns a token's claims, usually from the cache.
func (t *tokens) verify(ctx context.Context, text string, hash tokenHash) (*verified, error) {
	now := t.now()
	t.mu.Lock()
	known, ok := t.verified.Get(hash)
	t.mu.Unlock()
	if ok && now.Before(known.expire) && now.Before(known.lookAgain) && t.holds(ctx, known) {
		return known, nil
	}
	v, err := t.look(ctx, text, now)
	if err != nil {
		return nil, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.verified.Add(hash, v)
	return v, nil
}

// holds reports whether a cached result is still valid. The tenant's issuers or our signing keys may have
// changed.
func (t *tokens) holds(ctx context.Context, v *verified) bool {
	if v.ofIssuer == nil {
		// The caller checks its API key. An outage of the catalog does not invalidate the token.
		_, err := t.records.TokenKey(ctx, v.signer)
		return !errors.Is(err, tenancy.ErrUnauthenticated)
	}
	issuers, err := t.records.Issuers(ctx, v.ofIssuer.Tenant)
	return err == nil && issuers.Revision == v.ofIssuer.IssuerRevision
}

func (t *tokens) look(ctx context.Context, text string, now time.Time) (*verified, error) {
	if peeked, err := auth.PeekIssuerToken(text); err == nil && peeked.Issuer != t.issuer {
		return t.lookIssuer(ctx, text, peeked, now)
	}
	var signer string
	claims, err := auth.VerifyToken(text, t.issuer, now, func(id string) (ed25519.PublicKey, error) {
		key, err := t.records.TokenKey(ctx, id)
		if err != nil {
			return nil, err
		}
		signer = key.ID
		return key.Public(), nil
	})
	if err != nil {
		return nil, err
	}
	return &verified{claims: claims, signer: signer, expire: claims.Expire, lookAgain: claims.Expire}, nil
}

// lookIssuer verifies a token from a tenant's issuer. To hide whether the issuer exists, the error wraps
// tenancy.ErrUnauthenticated even if the keys cannot be fetched.
func (t *tokens) lookIssuer(ctx context.Context, text string, peeked auth.IssuerToken, now time.Time) (*verified, error) {
	issuers, err := t.records.Issuers(ctx, peeked.Tenant)
	if err != nil {
		return nil, err
	}
	err = auth.ErrBadToken
	for _, issuer := range issuers.List {
		if issuer.GetIssuer() != peeked.Issuer {
			continue
		}
		var permissions tenancy.Permissions
		var expire time.Time
		if permissions, expire, err = t.lookAt(ctx, text, issuer, peeked.KeyID, now); err == nil {
			return &verified{expire: expire, lookAgain: now.Add(issuerLookAgain), ofIssuer: &tenancy.Principal{
				Tenant: peeked.Tenant, Issuer: issuer.GetName(), IssuerRevision: issuers.Revision,
				FromToken: true, Permissions: permissions, KeepsNamespaces: issuers.KeepsNamespaces(issuer.GetName()), Expire: expire,
			}}, nil
		}
	}
	if errors.Is(err, tenancy.ErrIssuerUnreachable) {
		return nil, fmt.Errorf("%w: %w", auth.ErrBadToken, err)
	}
	return nil, err
}

func (t *tokens) lookAt(ctx context.Context, text string, issuer *flotillav1.Issuer, keyID string, now time.Time) (tenancy.Permissions, time.Time, error) {
	keys, err := t.keysOf(ctx, issuer, keyID)
	if err != nil {
		return nil, time.Time{}, err
	}
	return auth.VerifyIssuerToken(text, issuer, keys, now)
}

func (t *tokens) keysOf(ctx context.Context, issuer *flotillav1.Issuer, keyID string) (*auth.IssuerKeys, error) {
	if issuer.GetJwks() != "" {
		keys, err := auth.ParseIssuerKeys([]byte(issuer.GetJwks()))
		if err != nil {
			return nil, fmt.Errorf("%w: %w", tenancy.ErrIssuerUnreachable, err)
		}
		return keys, nil
	}
	if t.keys == nil {
		return nil, tenancy.ErrIssuerUnreachable
	}
	return t.keys.Find(ctx, issuer.GetIssuer(), keyID)
}
