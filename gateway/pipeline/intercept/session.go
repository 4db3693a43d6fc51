package intercept

import (
	"context"
	"time"

	"github.com/flotillakv/flotilla/placement/catalog/signin"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// Sessions verifies the sessions of people who have signed in. An empty tenant means the operators.
type Sessions interface {
	// Verify checks a session's secret, and then does the same as Person.
	Verify(ctx context.Context, key auth.SessionKey) (*Person, error)
	// Person returns a session's current access. The error wraps tenancy.ErrUnauthenticated if it has none.
	Person(ctx context.Context, tenant tenancy.TenantID, id string) (*Person, error)
	// Confirm is like Person, but first refreshes a session that has a refresh token.
	Confirm(ctx context.Context, tenant tenancy.TenantID, id string) (*Person, error)
}

// Person describes what a session allows. Values are shared and must not be modified.
type Person struct {
	// Session is the session's ID.
	Session string
	// Name identifies the person in the audit log.
	Name string
	// Permissions and KeepsNamespaces apply in a tenant.
	Permissions     tenancy.Permissions
	KeepsNamespaces bool
	// Role applies to an operator.
	Role   adminv1.OperatorRole
	Expire time.Time
}

// SessionError is a tenancy.ErrUnauthenticated with advice for a person.
type SessionError string

// ErrUnconfirmed means that a session is suspended until its provider responds. It does not count as a failed login, and
// its metadata lets the console keep the session.
const ErrUnconfirmed = SessionError("the identity provider has not confirmed the session for 15 minutes")

// ErrCannotConfirm means that ConfirmSession could not reach the provider. The session stays valid for other calls.
const ErrCannotConfirm = SessionError("the identity provider must confirm the session before it creates a credential, but the refresh failed")

func (e SessionError) Error() string { return string(e) }

// Unwrap returns tenancy.ErrUnauthenticated.
func (SessionError) Unwrap() error { return tenancy.ErrUnauthenticated }

// ClientError returns the client-facing error.
func (e SessionError) ClientError() refusal.Error {
	told := *tenancy.ErrUnauthenticated
	told.Message, told.Advice = string(e), "sign in again with `flotilla login`, or as an operator with `flotilla operator login`"
	if e == ErrUnconfirmed || e == ErrCannotConfirm {
		told.Advice, told.Metadata = "wait until the provider is available, or sign in again to see its error", refusal.Metadata{"session": "unconfirmed"}
	}
	return told
}

// ConfirmSession must succeed before a call creates a credential, or other access that outlives the caller's session.
// Otherwise, a person who was just disabled at the provider would have 15 minutes to do so. It does nothing for a caller
// without a session. Call it after authorization and rate limits, because it makes requests to the provider.
func ConfirmSession(ctx context.Context) error {
	principal, ok := tenancy.FromContext(ctx)
	operator := OperatorFrom(ctx)
	tenant, id := tenancy.TenantID(""), operator.Session
	if ok {
		tenant, id = principal.Tenant, principal.Session
	}
	c := callFrom(ctx)
	if id == "" || c == nil {
		return nil
	}
	sessions := c.operatorSessions
	if ok {
		sessions = c.middleware.Authenticator.sessions
	}
	person, err := sessions.Confirm(ctx, tenant, id)
	if err != nil {
		return err
	}
	if ok && !principal.Permissions.Within(person.Permissions) || person.Role < operator.Role {
		denied := *tenancy.ErrPermissionDenied
		denied.Message, denied.Advice = "the session has just lost a role at the identity provider", "nothing was changed; retry if the remaining roles allow this call"
		return &denied
	}
	return nil
}

// OperatorName returns a person's name as an operator. It cannot be that of an operator credential, which has no slash.
func OperatorName(person string) string { return "sso/" + person }

// Limit runs a step of a sign-in, unless the address has failed too often. An error that wraps
// tenancy.ErrUnauthenticated counts as a failure. id separates the attempts from others at the same address.
func (g *LoginLimiter) Limit(address, id string, step func() error) error {
	_, err := limitLogins(g, address, id, func() (struct{}, error) { return struct{}{}, step() })
	return err
}

// session returns the principal of a session credential.
func (a *Authenticator) session(ctx context.Context, text, address string) (*tenancy.Principal, error) {
	key, malformed := auth.ParseSessionKey(text)
	return limitLogins(a.limiter, address, key.ID, func() (*tenancy.Principal, error) {
		if malformed != nil || key.Tenant == "" || a.sessions == nil {
			return nil, tenancy.ErrUnauthenticated
		}
		person, err := a.sessions.Verify(ctx, key)
		if err != nil {
			return nil, err
		}
		return a.principalOfPerson(ctx, key.Tenant, person)
	})
}

// sessionOfToken returns the principal of the session that a token was issued for.
func (a *Authenticator) sessionOfToken(ctx context.Context, claims *auth.Claims) (*tenancy.Principal, error) {
	person, err := a.personWith(ctx, claims.Tenant, claims.KeyID, claims.Permissions)
	if err != nil {
		return nil, err
	}
	return a.principalOfPerson(ctx, claims.Tenant, person)
}

// personWith returns a session's person, unless they have lost any of the permissions that a token or stream was given.
func (a *Authenticator) personWith(ctx context.Context, tenant tenancy.TenantID, session string, permissions tenancy.Permissions) (*Person, error) {
	if a.sessions == nil {
		return nil, tenancy.ErrUnauthenticated
	}
	person, err := a.sessions.Person(ctx, tenant, session)
	if err == nil && !permissions.Within(person.Permissions) {
		return nil, tenancy.ErrUnauthenticated
	}
	return person, err
}

func (a *Authenticator) principalOfPerson(ctx context.Context, id tenancy.TenantID, person *Person) (*tenancy.Principal, error) {
	tenant, err := a.tenant(ctx, id)
	if err != nil {
		return nil, err
	}
	return &tenancy.Principal{
		Tenant: id, Number: tenant.Number, Session: person.Session, Person: person.Name, Permissions: person.Permissions,
		KeepsNamespaces: person.KeepsNamespaces, Limits: tenant.Limits, Weight: tenant.Weight, Expire: person.Expire,
	}, nil
}

// operatorOfSession authenticates an operator's session credential.
func operatorOfSession(ctx context.Context, cfg OperatorConfig, text, address string) (Operator, error) {
	key, malformed := auth.ParseSessionKey(text)
	return limitLogins(cfg.Guard, address, key.ID, func() (Operator, error) {
		if malformed != nil || key.Tenant != "" || cfg.Sessions == nil {
			return Operator{}, tenancy.ErrUnauthenticated
		}
		person, err := cfg.Sessions.Verify(ctx, key)
		if err != nil {
			return Operator{}, err
		}
		return person.operator(), nil
	})
}

// viewerOfSession returns the read-only operator of a token that was issued for a session.
func viewerOfSession(ctx context.Context, cfg OperatorConfig, session string) (Operator, error) {
	if cfg.Sessions == nil {
		return Operator{}, auth.ErrBadToken
	}
	person, err := cfg.Sessions.Person(ctx, "", session)
	if err != nil {
		return Operator{}, err
	}
	viewer := person.operator()
	viewer.Role, viewer.FromToken = signin.RoleViewer, true
	return viewer, nil
}

func (p *Person) operator() Operator {
	return Operator{Name: OperatorName(p.Name), Role: p.Role, Expire: p.Expire, Session: p.Session}
}
