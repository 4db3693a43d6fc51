package intercept

import (
	"context"
	"errors"
	"time"

	"github.com/flotillakv/flotilla/gateway/pipeline/access"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/placement/catalog/masterkeys"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// Records looks up credentials and tenants. The catalog implements it.
type Records interface {
	APIKey(ctx context.Context, id string) (*tenants.APIKey, error)
	Tenant(ctx context.Context, id tenancy.TenantID) (*tenants.Tenant, error)
	TokenKey(ctx context.Context, id string) (*masterkeys.TokenKey, error)
	Issuers(ctx context.Context, tenant tenancy.TenantID) (*tenants.Issuers, error)
}

// IssuerKeys looks up the public keys of OpenID Connect issuers. oidc.Keys implements it.
type IssuerKeys interface {
	Find(ctx context.Context, url, id string) (*auth.IssuerKeys, error)
	Failed(url string) bool
}

// AuthConfig holds the dependencies of an Authenticator.
type AuthConfig struct {
	Records Records
	// ClusterID identifies the cluster whose tokens are accepted.
	ClusterID string
	// Issuers fetches the keys of issuers that were configured without any. It may be nil.
	Issuers IssuerKeys
	// Sessions verifies single sign-on sessions. It may be nil.
	Sessions Sessions
	// Uses records when API keys are used. It may be nil.
	Uses *KeyUses
	// Guard rate-limits failed logins.
	Guard *LoginLimiter
	// Serving returns an error while the cluster's feature level is too low to serve clients. It may be nil.
	Serving func() error
	// Now is the clock.
	Now func() time.Time
}

// Authenticator identifies the caller of a request. It is safe for concurrent use.
type Authenticator struct {
	records   Records
	sessions  Sessions
	uses      *KeyUses
	limiter   *LoginLimiter
	now       func() time.Time
	tokens    *tokens
	passwords *passwords
	serving   func() error
}

// NewAuthenticator returns an Authenticator.
func NewAuthenticator(cfg AuthConfig) *Authenticator {
	return &Authenticator{
		records: cfg.Records, sessions: cfg.Sessions, uses: cfg.Uses, limiter: cfg.Guard, now: cfg.Now, tokens: newTokens(cfg), passwords: newPasswords(),
		serving: cfg.Serving,
	}
}

// Caller holds the credentials and origin of a request.
type Caller struct {
	// Authorization is the value of the Authorization header.
	Authorization string
	// EventsToken is the token in the URL of an event stream; empty for all other requests.
	EventsToken string
	// Address is the client's address.
	Address string
	// CommonName comes from the verified client certificate. It is empty without one.
	CommonName string
}

// Authenticate returns the principal of the caller's credential or, without one, of its certificate. If neither
// is valid, the error wraps tenancy.ErrUnauthenticated and does not reveal whether the key exists. It is
// tenancy.ErrTenantSuspended for a valid credential of an inactive tenant, and a *tenancy.QuotaError after too
// many failed logins. It is a *tenancy.AddressError if an allow-list excludes the ClientAddress of ctx.
func (a *Authenticator) Authenticate(ctx context.Context, c Caller) (*tenancy.Principal, error) {
	credential, err := auth.Bearer(c.Authorization)
	if err == nil {
		return a.Credential(ctx, credential, c.Address)
	}
	if c.Authorization == "" && c.EventsToken != "" {
		return a.limitedToken(ctx, c.EventsToken, c.Address, true)
	}
	if c.Authorization == "" && c.CommonName != "" {
		user, err := ParseUser(c.CommonName)
		if err != nil {
			return nil, err
		}
		principal, err := a.Vouched(ctx, user)
		if err := a.UseCertificate(ctx, err); err != nil {
			return nil, err
		}
		return principal, nil
	}
	return limitLogins(a.limiter, c.Address, "", func() (*tenancy.Principal, error) { return nil, err })
}

// Enter counts an authenticated caller's connection toward the tenant's limit, and returns a context that carries
// the principal. Every tenant request passes through it, whatever the protocol.
func (a *Authenticator) Enter(ctx context.Context, principal *tenancy.Principal, m *meter.Meter, connection *meter.Connection) (context.Context, error) {
	if logged := access.From(ctx); logged != nil {
		logged.By(principal.Tenant, principal.Actor())
	}
	if err := a.keepFromOthers(ctx, principal.Tenant); err != nil {
		return nil, err
	}
	if err := m.Enter(connection, principal); err != nil {
		return nil, err
	}
	noteTenant(ctx, principal.Tenant)
	return tenancy.NewContext(ctx, principal), nil
}

// Credential returns the principal of an API key, token or session. It fails like Authenticate.
func (a *Authenticator) Credential(ctx context.Context, text, address string) (*tenancy.Principal, error) {
	if auth.IsToken(text) {
		return a.limitedToken(ctx, text, address, false)
	}
	if auth.IsSession(text) {
		return a.session(ctx, text, address)
	}
	key, malformed := auth.ParseAPIKey(text)
	return limitLogins(a.limiter, address, key.ID(), func() (*tenancy.Principal, error) {
		if malformed != nil {
			return nil, malformed
		}
		return a.apiKey(ctx, key)
	})
}

// apiKey finds the principal of an API key.
func (a *Authenticator) apiKey(ctx context.Context, key auth.APIKey) (*tenancy.Principal, error) {
	record, err := a.records.APIKey(ctx, key.ID())
	if errors.Is(err, tenancy.ErrUnauthenticated) {
		key.Matches(make([]byte, auth.HashBytes)) // same timing as for an existing key
		return nil, tenancy.ErrUnauthenticated
	}
	if err != nil {
		return nil, err
	}
	if !key.Matches(record.SecretHash) {
		return nil, tenancy.ErrUnauthenticated
	}
	return a.principalOf(ctx, record)
}

// Vouched returns the principal of the API key that a verified client certificate names, so no secret is checked.
// It fails like Authenticate.
func (a *Authenticator) Vouched(ctx context.Context, user User) (*tenancy.Principal, error) {
	if user.KeyID == "" {
		return nil, tenancy.ErrUnauthenticated
	}
	record, err := a.records.APIKey(ctx, user.KeyID)
	if err != nil {
		return nil, err
	}
	if user.Tenant != "" && user.Tenant != record.Tenant {
		return nil, tenancy.ErrUnauthenticated
	}
	return a.principalOf(ctx, record)
}

func (a *Authenticator) principalOf(ctx context.Context, key *tenants.APIKey) (*tenancy.Principal, error) {
	expire := expiryOf(ctx, key)
	if !expire.IsZero() && !a.now().Before(expire) {
		return nil, tenancy.ErrUnauthenticated
	}
	tenant, err := a.tenant(ctx, key.Tenant)
	if err != nil {
		return nil, err
	}
	if err := checkAllowed(ctx, key.AllowList, key.Tenant, key.ID); err != nil {
		return nil, err
	}
	if a.uses != nil {
		a.uses.note(key.ID)
	}
	return &tenancy.Principal{
		Tenant: key.Tenant, Number: tenant.Number, KeyID: key.ID, Permissions: key.Permissions, KeepsNamespaces: key.KeepsNamespaces, Limits: tenant.Limits, Weight: tenant.Weight, Expire: expire,
		KeyLimits: key.Limits, KeyName: key.Description,
	}, nil
}

// expiryOf returns when a key expires for the call of ctx. It is zero if the key never expires.
func expiryOf(ctx context.Context, key *tenants.APIKey) time.Time {
	if key.ReplacedBy != "" {
		if c := callFrom(ctx); c != nil {
			return key.Expire.Add(c.RotationGrace)
		}
	}
	return key.Expire
}

// tenant returns a tenant if it is active and allows the client's address.
func (a *Authenticator) tenant(ctx context.Context, id tenancy.TenantID) (*tenants.Tenant, error) {
	tenant, err := a.activeTenant(ctx, id)
	if err != nil {
		return nil, err
	}
	return tenant, checkAllowed(ctx, tenant.AllowList, id, "")
}

func (a *Authenticator) activeTenant(ctx context.Context, id tenancy.TenantID) (*tenants.Tenant, error) {
	tenant, err := a.records.Tenant(ctx, id)
	if errors.Is(err, tenancy.ErrTenantNotFound) {
		return nil, tenancy.ErrUnauthenticated // its keys are being removed
	}
	if err != nil {
		return nil, err
	}
	if tenant.State != tenants.Active {
		return nil, tenancy.ErrTenantSuspended
	}
	return tenant, nil
}

// Anonymous returns a principal for callers without a credential, where those are allowed. It returns
// tenancy.ErrTenantSuspended if the tenant is not active.
func (a *Authenticator) Anonymous(ctx context.Context, id tenancy.TenantID, permissions tenancy.Permissions) (*tenancy.Principal, error) {
	tenant, err := a.tenant(ctx, id)
	if err != nil {
		return nil, err
	}
	return keyless(tenant, permissions), nil
}

// ForOperator is like Anonymous, for an operator who accesses a tenant's data. Allow-lists do not apply to operators.
func (a *Authenticator) ForOperator(ctx context.Context, id tenancy.TenantID, permissions tenancy.Permissions) (*tenancy.Principal, error) {
	tenant, err := a.activeTenant(ctx, id)
	if err != nil {
		return nil, err
	}
	return keyless(tenant, permissions), nil
}

func keyless(tenant *tenants.Tenant, permissions tenancy.Permissions) *tenancy.Principal {
	return &tenancy.Principal{Tenant: tenant.ID, Number: tenant.Number, Permissions: permissions, Limits: tenant.Limits, Weight: tenant.Weight}
}

// IssuerFailed reports whether this node's last attempt to fetch the issuer's keys failed.
func (a *Authenticator) IssuerFailed(issuer *flotillav1.Issuer) bool {
	return a.tokens.keys != nil && issuer.GetJwks() == "" && a.tokens.keys.Failed(issuer.GetIssuer())
}

// StillValid fails like Authenticate once a stream's credential is revoked or expired, its address is no longer
// allowed, or its tenant is no longer active. It also applies the current limits to the rest of the stream.
// Its lookups are served from memory.
func (a *Authenticator) StillValid(ctx context.Context) error {
	err := a.revalidate(ctx)
	if c := callFrom(ctx); c != nil && c.certificate != nil {
		return c.certificate.check(a.now(), err)
	}
	return err
}

func (a *Authenticator) revalidate(ctx context.Context) error {
	principal, ok := tenancy.FromContext(ctx)
	if !ok {
		return tenancy.ErrUnauthenticated
	}
	now := a.now()
	if !principal.Expire.IsZero() && !now.Before(principal.Expire) {
		return tenancy.ErrUnauthenticated
	}
	var keyLimits *tenancy.KeyLimits
	if principal.KeyID != "" {
		key, err := a.records.APIKey(ctx, principal.KeyID)
		if err != nil {
			return err
		}
		if !key.Expire.IsZero() && !now.Before(expiryOf(ctx, key)) {
			return tenancy.ErrUnauthenticated // it was rotated since
		}
		if err := checkAllowed(ctx, key.AllowList, key.Tenant, key.ID); err != nil {
			return err
		}
		keyLimits = key.Limits
	}
	if principal.Session != "" {
		if _, err := a.personWith(ctx, principal.Tenant, principal.Session, principal.Permissions); err != nil {
			return err
		}
	}
	if principal.Issuer != "" {
		issuers, err := a.records.Issuers(ctx, principal.Tenant)
		if err != nil {
			return err
		}
		if issuers.Revision != principal.IssuerRevision {
			return tenancy.ErrUnauthenticated // the issuer changed, so the token must be verified again
		}
	}
	tenant, err := a.tenant(ctx, principal.Tenant)
	if err != nil {
		return err
	}
	if principal.Number != 0 && principal.Number != tenant.Number {
		return tenancy.ErrUnauthenticated // another tenant has the name now
	}
	if principal.Limits != tenant.Limits || principal.Weight != tenant.Weight || principal.Number != tenant.Number || principal.KeyLimits != keyLimits {
		renewed := *principal
		renewed.KeyLimits = keyLimits
		renewed.Limits, renewed.Weight, renewed.Number = tenant.Limits, tenant.Weight, tenant.Number
		tenancy.Renew(ctx, &renewed)
	}
	return nil
}
