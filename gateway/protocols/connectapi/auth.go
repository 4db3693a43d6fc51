package connectapi

import (
	"context"
	"errors"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/placement/catalog/masterkeys"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// signingKeyKept is how long a gateway caches the token signing key.
const signingKeyKept = time.Minute

// authHandler serves flotilla.v1.AuthService.
type authHandler struct {
	*API

	mu     sync.Mutex
	key    *masterkeys.TokenKey
	keyHad time.Time
}

// ExchangeToken implements AuthService.
func (h *authHandler) ExchangeToken(ctx context.Context, req *flotillav1.ExchangeTokenRequest) (*flotillav1.ExchangeTokenResponse, error) {
	principal := principalOf(ctx)
	if principal.KeyID == "" && principal.Session == "" || principal.FromToken && !req.GetEventStream() {
		return nil, tenancy.ErrPermissionDenied
	}
	if _, err := h.Exec.Meter().Admit(ctx, principal, 1, 0); err != nil {
		return nil, err
	}
	ttl := auth.TokenTTLMax
	if req.GetTtl() != nil && req.GetTtl().AsDuration() != 0 {
		ttl = req.GetTtl().AsDuration()
	}
	if ttl < time.Second || ttl > auth.TokenTTLMax {
		return nil, &mvcc.InvalidError{Field: "ttl", Message: "must be 1 s to 15 min"}
	}
	now := time.Now().Truncate(time.Second) // the precision of a token
	claims := auth.Claims{Tenant: principal.Tenant, KeyID: principal.KeyID, Events: req.GetEventStream(), Issued: now, Expire: now.Add(ttl)}
	if principal.Session != "" {
		claims.KeyID, claims.Session = principal.Session, true
	}
	if !principal.Expire.IsZero() && principal.Expire.Before(claims.Expire) {
		claims.Expire = principal.Expire
	}
	if principal.FromToken {
		claims.Permissions = principal.Permissions // its key may allow more
	}
	if len(req.GetPermissions()) > 0 {
		permissions, err := tenancy.ParsePermissions(req.GetPermissions())
		if err != nil {
			return nil, err
		}
		if !permissions.Within(principal.Permissions) {
			return nil, tenancy.ErrPermissionDenied
		}
		if err := h.Exec.CheckActions(permissions); err != nil {
			return nil, err
		}
		claims.Permissions = permissions
	}
	key, err := h.signingKey(ctx)
	if err != nil {
		return nil, err
	}
	token, err := auth.SignToken(key.TokenKey, intercept.TokenIssuer(h.ClusterID), claims)
	if err != nil {
		return nil, err
	}
	return &flotillav1.ExchangeTokenResponse{Token: token, ExpireTime: timestamppb.New(claims.Expire)}, nil
}

// WhoAmI implements AuthService.
func (h *authHandler) WhoAmI(ctx context.Context, _ *flotillav1.WhoAmIRequest) (*flotillav1.WhoAmIResponse, error) {
	principal := principalOf(ctx)
	if _, err := h.Exec.Meter().Admit(ctx, principal, 1, 0); err != nil {
		return nil, err
	}
	body := &flotillav1.WhoAmIResponse{Tenant: string(principal.Tenant), Actor: principal.Actor(), Permissions: principal.Permissions.Proto()}
	if !principal.Expire.IsZero() {
		body.ExpireTime = timestamppb.New(principal.Expire)
	}
	return body, nil
}

// signingKey returns the current token signing key.
func (h *authHandler) signingKey(ctx context.Context) (*masterkeys.TokenKey, error) {
	h.mu.Lock()
	key, had := h.key, h.keyHad
	h.mu.Unlock()
	now := time.Now()
	if key != nil && now.Sub(had) < signingKeyKept {
		if _, err := h.Catalog.TokenKey(ctx, key.ID); !errors.Is(err, tenancy.ErrUnauthenticated) { // it may have been retired
			return key, nil
		}
	}
	key, err := h.Catalog.SigningKey(ctx)
	if err != nil {
		return nil, err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.key, h.keyHad = key, now
	return key, nil
}
