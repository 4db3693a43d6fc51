package sso

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"golang.org/x/oauth2"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/placement/catalog/signin"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// token issues a session credential.
func (s *Service) token(ctx context.Context, req *request) error {
	r, err := s.realm(ctx, req.tenant)
	if err != nil {
		return err
	}
	switch req.form.Get("grant_type") {
	case "authorization_code":
		return s.redeemCode(ctx, req, r)
	case "urn:ietf:params:oauth:grant-type:device_code":
		return s.redeemDeviceCode(ctx, req, r)
	}
	return &oauthError{codeUnsupportedGrant, "grant_type must be that of an authorization code or a device code"}
}

// redeemCode creates a session. If the flow is for a device, the caller gets no credential: the device collects it.
func (s *Service) redeemCode(ctx context.Context, req *request, r realm) error {
	now := s.cfg.Now()
	f, err := r.open(asCode, req.form.Get("code"), now)
	if err != nil {
		return err
	}
	if oauth2.S256ChallengeFromVerifier(req.form.Get("code_verifier")) != f.Challenge || req.form.Get("redirect_uri") != f.ReturnTo {
		return errBadFlow
	}
	// The slot also covers CreateSession, which reads all of the tenant's sessions.
	release, err := s.signIns.take(r.tenant)
	if err != nil {
		return err
	}
	defer release()
	who, err := s.identify(ctx, r, f)
	if err != nil {
		return err
	}
	owner, err := s.admit(ctx, req)
	if err != nil {
		return err
	}
	session, credential := r.newSession(f, who, req.Peer, now)
	ctx = req.by(ctx, session.GetPerson())
	roles := grantOf(r.GetProvider(), who.claims).roles
	if len(roles) == 0 {
		return s.deny(ctx, owner, session, explainNoRole(r.GetProvider(), who.claims))
	}
	if !s.granted.allow(r.tenant, now) {
		return &tenancy.QuotaError{Limit: "sign-ins per second", Value: 1, RetryAfter: time.Second}
	}
	detail := fmt.Sprintf("signed in (%s, session %s, subject %q) with the roles %s", session.GetClient(), session.ID, who.subject, strings.Join(roles, ", "))
	err = s.cfg.Catalog.CreateSession(ctx, r.tenant, session, detail)
	if errors.As(err, new(*tenancy.AlreadyExistsError)) {
		return &oauthError{codeInvalidGrant, "this code has already been used"}
	}
	if err == nil {
		s.writeSession(req, r, session, credential)
	}
	return err
}

func (s *Service) identify(ctx context.Context, r realm, f *flow) (identity, error) {
	c, err := s.client(ctx, r)
	if err != nil {
		return identity{}, err
	}
	who, err := c.exchange(ctx, f)
	if err != nil {
		return identity{}, &oauthError{codeInvalidGrant, err.Error()}
	}
	return who, nil
}

// admit rejects a sign-in to a suspended tenant, or from outside its allow-list.
func (s *Service) admit(ctx context.Context, req *request) (tenancy.TenantRef, error) {
	if req.tenant == "" {
		return tenancy.TenantRef{}, nil
	}
	tenant, err := s.cfg.Catalog.Tenant(ctx, req.tenant)
	if err != nil {
		return tenancy.TenantRef{}, err
	}
	if tenant.State != tenants.Active {
		return tenancy.TenantRef{}, tenancy.ErrTenantSuspended
	}
	return tenancy.TenantRef{ID: req.tenant, Number: tenant.Number}, intercept.CheckAddress(tenant, req.Peer)
}

// newSession derives the session's ID from the flow, so that one flow cannot create two sessions.
func (r realm) newSession(f *flow, who identity, address string, now time.Time) (session signin.Session, credential string) {
	session.SSOSessionRecord = &internalv1.SSOSessionRecord{
		Registration: r.GetRegistration(), Person: who.name(r.GetProvider()), Subject: who.subject, Claims: who.claims, RefreshToken: who.refreshToken,
		UserInfoClaims: who.userInfoClaims, Client: "console", Address: address, CreateTimeMs: milliseconds(now), RefreshTimeMs: milliseconds(now),
	}
	if f.UserCode != "" {
		session.ID, session.Client, session.ExpireTimeMs = r.deviceSession(f.UserCode), deviceClient, milliseconds(now.Add(flowLifetime))
		return session, ""
	}
	if strings.HasSuffix(f.ReturnTo, loopbackPath) {
		session.Client = "cli"
	}
	key, credential := auth.NewSessionKey(r.tenant, auth.SessionID(r.derive("session", f.Nonce)), []byte(rand.Text()+rand.Text()))
	session.ID = key.ID
	r.activate(session, key)
	return session, credential
}

// activate gives a session its secret and its full lifetime.
func (r realm) activate(session signin.Session, key auth.SessionKey) {
	lifetime := r.GetProvider().GetSessionLifetime().AsDuration()
	if len(session.GetRefreshToken()) == 0 {
		lifetime = claimsAgeMax // its claims cannot be checked again
	}
	session.SecretHash, session.ExpireTimeMs = key.Hash(), session.GetCreateTimeMs()+uint64(lifetime.Milliseconds())
}

// deny records that a person has no role, and returns the error to show. Anyone may have an account at the provider,
// so only a limited number of denials are recorded.
func (s *Service) deny(ctx context.Context, owner tenancy.TenantRef, session signin.Session, why string) error {
	denial := &oauthError{codeAccessDenied, fmt.Sprintf("no role matches %s: %s. Ask an administrator for access", session.GetPerson(), why)}
	if !s.denied.allow(owner.ID, s.cfg.Now()) {
		return denial
	}
	var err error
	if detail := "sign-in denied: " + why; session.GetClient() == deviceClient {
		session.Denial, session.Claims, session.RefreshToken = denial.Description, nil, nil // for the waiting device
		err = s.cfg.Catalog.CreateSession(ctx, owner.ID, session, detail)
	} else {
		err = s.cfg.Catalog.Note(ctx, owner, session.GetPerson(), detail)
	}
	if err != nil {
		s.cfg.Log.Info("failed to record a denied sign-in", "tenant", owner.ID, "err", err)
	}
	return denial
}

func (s *Service) writeSession(req *request, r realm, session signin.Session, credential string) {
	body := map[string]any{"person": session.GetPerson(), "roles": strings.Join(grantOf(r.GetProvider(), session.GetClaims()).roles, ", ")}
	if credential != "" {
		body["access_token"], body["token_type"], body["refreshable"] = credential, "Bearer", len(session.GetRefreshToken()) > 0
		body["expires_in"] = int64(timeOf(session.GetExpireTimeMs()).Sub(s.cfg.Now()) / time.Second)
	}
	req.writeJSON(http.StatusOK, body)
}

// revoke signs out. It works without a role and from any address, and succeeds for an unknown credential (RFC 7009, 2.2).
func (s *Service) revoke(ctx context.Context, req *request) error {
	key, err := auth.ParseSessionKey(req.form.Get("token"))
	if err != nil || key.Tenant != req.tenant {
		return &oauthError{codeInvalidRequest, "token must be a session credential of this account"}
	}
	// The inner limit counts unknown credentials, although the response hides them.
	err = s.cfg.Guard.Limit(req.Peer, key.ID, func() error {
		session, err := s.lookUp(ctx, key.Tenant, key.ID)
		if err != nil {
			return err
		}
		if !key.Matches(session.GetSecretHash()) {
			return errSessionEnded
		}
		return s.cfg.Catalog.DeleteSessions(req.by(ctx, session.GetPerson()), key.Tenant, "signed out", session)
	})
	if err != nil && !errors.Is(err, errSessionEnded) {
		return err
	}
	req.writeJSON(http.StatusOK, struct{}{})
	return nil
}
