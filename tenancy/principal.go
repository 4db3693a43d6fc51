package tenancy

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"
)

// Principal is the authenticated identity behind a credential. All requests and streams that use the credential share it, so it
// must not be modified.
type Principal struct {
	// Tenant owns the data that the request accesses. It always comes from the credential, never from the request (T1).
	Tenant TenantID
	// Number is the tenant's number; 0 if it has none yet.
	Number TenantNumber
	// KeyID is the API key's ID, for logs, and KeyName is its description. Both are empty for other credentials.
	KeyID, KeyName string
	// Issuer is the name of the tenant's token issuer that signed the credential. It is empty for other credentials.
	Issuer string
	// IssuerRevision is the catalog revision at which the tenant's list of token issuers was read, when the credential was
	// verified.
	IssuerRevision uint64
	// Session is the ID of a single sign-on session, and Person is the name of its holder. Both are empty for other credentials.
	Session, Person string
	// FromToken is true if the credential is a token. A token cannot be exchanged for another token.
	FromToken bool
	// Permissions are what the credential allows.
	Permissions Permissions
	// KeepsNamespaces forbids deleting namespaces, regardless of Permissions. It is set if the credential's creator was not
	// allowed to delete namespaces. Credentials that are created with this credential inherit the restriction.
	KeepsNamespaces bool
	// Limits are the tenant's limits when the credential was read.
	Limits Limits
	// KeyLimits are the limits of the API key, or nil.
	KeyLimits *KeyLimits
	// Visitor is true for a token without the admin permission that a browser has sent. See Usable.
	Visitor bool
	// Weight is the tenant's relative share of a busy shard. 0 counts as 1.
	Weight int
	// Expire is when the credential expires, or zero if it never does. Streams that are still open end at that time.
	Expire time.Time
}

// Ref identifies the principal's tenant, even if its name is later reused.
func (p *Principal) Ref() TenantRef { return TenantRef{ID: p.Tenant, Number: p.Number} }

// Usable returns how far the principal may fill a limit on connections, streams or watches. Visitors cannot use the last tenth,
// which is reserved for the tenant's backend. A limit of 0 means no limit.
func (p *Principal) Usable(limit int) int {
	if !p.Visitor || limit <= 1 {
		return limit
	}
	return limit - max(limit/10, 1)
}

// Actor returns the principal's name in the audit log.
func (p *Principal) Actor() string {
	switch {
	case p.Person != "":
		return fmt.Sprintf("user:%s/%s", p.Tenant, p.Person)
	case p.KeyID != "":
		return fmt.Sprintf("key:%s/%s", p.Tenant, p.KeyID)
	case p.Issuer != "":
		return fmt.Sprintf("issuer:%s/%s", p.Tenant, p.Issuer)
	default:
		return fmt.Sprintf("tenant:%s", p.Tenant)
	}
}

// Check returns a *DeniedError unless the principal may perform the action on all keys of the span. It does not check that the
// credential is still valid. Long-lived streams must ask the catalog for that.
func (p *Principal) Check(action Action, namespace string, keys Span) error {
	if !p.Permissions.Allow(action, namespace, keys) {
		return &DeniedError{Action: action, Namespace: namespace, Keys: keys}
	}
	return nil
}

type principalKey struct{}

// NewContext returns a context that carries the principal. A later call of Renew also affects all contexts derived from it.
func NewContext(ctx context.Context, p *Principal) context.Context {
	carried := new(atomic.Pointer[Principal])
	carried.Store(p)
	return context.WithValue(ctx, principalKey{}, carried)
}

// FromContext returns the principal that the context carries. ok is false for a
// request that was not authenticated.
func FromContext(ctx context.Context) (p *Principal, ok bool) {
	carried, ok := ctx.Value(principalKey{}).(*atomic.Pointer[Principal])
	if !ok {
		return nil, false
	}
	return carried.Load(), true
}

// Renew replaces the principal in a context, and in all contexts that share it, with a newer one for the same caller. This lets a
// long-lived stream pick up changed limits. It does nothing if the context has no principal.
func Renew(ctx context.Context, p *Principal) {
	if carried, ok := ctx.Value(principalKey{}).(*atomic.Pointer[Principal]); ok {
		carried.Store(p)
	}
}
