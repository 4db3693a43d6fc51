package intercept

import (
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"connectrpc.com/connect"

	"github.com/flotillakv/flotilla/gateway/pipeline/access"
	"github.com/flotillakv/flotilla/placement/catalog/masterkeys"
	"github.com/flotillakv/flotilla/placement/catalog/signin"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// Operators looks up operator credentials. The catalog implements it.
type Operators interface {
	Operator(ctx context.Context, name string) (*signin.Operator, error)
}

// OperatorConfig holds the dependencies of the middleware for operator calls.
type OperatorConfig struct {
	Operators Operators
	// TokenKeys looks up token signing keys. ClusterID is the cluster that tokens must name.
	TokenKeys interface {
		TokenKey(ctx context.Context, id string) (*masterkeys.TokenKey, error)
	}
	ClusterID string
	// Sessions verifies single sign-on sessions. It may be nil.
	Sessions Sessions
	// Role returns the minimum role for a procedure, or 0 if the procedure is unknown.
	Role func(procedure string) adminv1.OperatorRole
	// Serving returns an error while the cluster's feature level is too low to serve clients. Only the procedures for which
	// WorksDuringUpgrade returns true are available then. Both may be nil.
	Serving            func() error
	WorksDuringUpgrade func(procedure string) bool
	// Guard rate-limits failed logins.
	Guard   *LoginLimiter
	Metrics *Metrics
	Log     *slog.Logger
	Now     func() time.Time
}

// operatorTimeout applies to an operator call whose client sets no deadline.
const operatorTimeout = 30 * time.Second

// OperatorChain returns an option that runs a Connect service for operators through a new Middleware.
func OperatorChain(cfg OperatorConfig) connect.Option {
	return connect.WithInterceptors(&interceptor{NewMiddleware(Config{Metrics: cfg.Metrics, Log: cfg.Log}), operatorTimeout, &cfg})
}

// authorizeOperator returns the calling operator if their role allows the procedure.
func authorizeOperator(ctx context.Context, cfg OperatorConfig, c Caller, procedure string) (*Operator, error) {
	operator, err := callingOperator(ctx, cfg, c)
	if errors.Is(err, tenancy.ErrUnauthenticated) && !errors.As(err, new(SessionError)) {
		return nil, fmt.Errorf("%w: %w", signin.ErrNoOperator, err)
	}
	if err != nil {
		return nil, err
	}
	access.From(ctx).By("", "operator:"+operator.Name)
	if least := cfg.Role(procedure); least == 0 || operator.Role < least {
		return nil, &signin.RoleError{Least: least}
	}
	if cfg.Serving != nil && !cfg.WorksDuringUpgrade(procedure) {
		if err := cfg.Serving(); err != nil {
			return nil, err
		}
	}
	return &operator, nil
}

// Operator is the calling operator, with the role that applies to this call.
type Operator struct {
	signin.Operator

	// FromToken is true if the credential is a token, which cannot be exchanged for another.
	FromToken bool
	// Session is the ID of the operator's single sign-on session, if any.
	Session string
}

type operatorKey struct{}

// OperatorFrom returns the calling operator. Its role is 0 if the caller is not an operator.
func OperatorFrom(ctx context.Context) Operator {
	operator, _ := ctx.Value(operatorKey{}).(Operator)
	return operator
}

// RoleFrom returns the calling operator's role, or 0 if the caller is not an operator.
func RoleFrom(ctx context.Context) adminv1.OperatorRole { return OperatorFrom(ctx).Role }

// callingOperator authenticates an operator by credential, token or session.
func callingOperator(ctx context.Context, cfg OperatorConfig, c Caller) (Operator, error) {
	text, _ := auth.Bearer(c.Authorization)
	if auth.IsSession(text) {
		return operatorOfSession(ctx, cfg, text, c.Address)
	}
	if auth.IsToken(text) {
		hash := sha256.Sum256([]byte(text))
		return limitLogins(cfg.Guard, c.Address, string(hash[:]), func() (Operator, error) { return operatorOfToken(ctx, cfg, text) })
	}
	key, malformed := auth.ParseOperatorBearer(c.Authorization)
	return limitLogins(cfg.Guard, c.Address, key.Name(), func() (Operator, error) {
		if malformed != nil {
			return Operator{}, malformed
		}
		return operatorOf(ctx, cfg, key)
	})
}

// operatorOfToken authenticates a token. It grants only the viewer role, because tokens end up in browsers and links.
func operatorOfToken(ctx context.Context, cfg OperatorConfig, text string) (Operator, error) {
	claims, err := auth.VerifyOperatorToken(text, TokenIssuer(cfg.ClusterID), cfg.Now(), func(id string) (ed25519.PublicKey, error) {
		key, err := cfg.TokenKeys.TokenKey(ctx, id)
		if err != nil {
			return nil, err
		}
		return key.Public(), nil
	})
	if err != nil {
		return Operator{}, err
	}
	if claims.Session != "" {
		return viewerOfSession(ctx, cfg, claims.Session)
	}
	record, err := cfg.Operators.Operator(ctx, claims.Name)
	if err != nil {
		return Operator{}, err
	}
	if !record.CreateTime.Equal(claims.Created) || hasEnded(record, cfg.Now()) {
		return Operator{}, auth.ErrBadToken
	}
	viewer := Operator{Operator: *record, FromToken: true}
	viewer.Role = signin.RoleViewer
	return viewer, nil
}

func hasEnded(o *signin.Operator, now time.Time) bool {
	return !o.Expire.IsZero() && !now.Before(o.Expire)
}

// operatorOf authenticates a credential. Every invalid one gets the same tenancy.ErrUnauthenticated.
func operatorOf(ctx context.Context, cfg OperatorConfig, key auth.OperatorKey) (Operator, error) {
	record, err := cfg.Operators.Operator(ctx, key.Name())
	if errors.Is(err, tenancy.ErrUnauthenticated) {
		key.Matches(make([]byte, auth.HashBytes)) // same timing as for an existing operator
		return Operator{}, tenancy.ErrUnauthenticated
	}
	if err != nil {
		return Operator{}, err
	}
	if !key.Matches(record.SecretHash) || hasEnded(record, cfg.Now()) {
		return Operator{}, tenancy.ErrUnauthenticated
	}
	return Operator{Operator: *record}, nil
}
