package sso

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	gooidc "github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"github.com/flotillakv/flotilla/gateway/oidc"
	"github.com/flotillakv/flotilla/internal/secrets"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

const (
	googleIssuer = "https://accounts.google.com"
	entraIssuers = "https://login.microsoftonline."
	// subjectBytesMax is the limit in OpenID Connect Core, section 2.
	subjectBytesMax      = 255
	refreshTokenBytesMax = 8 << 10
)

// A realm is a tenant, or the operators, with a configured provider.
type realm struct {
	*internalv1.SSORecord
	tenant tenancy.TenantID
	key    *secrets.Key
}

// errNoProvider does not reveal whether the tenant exists.
var errNoProvider = &oauthError{codeInvalidRequest, "single sign-on is not set up for this account: check the name, or ask an administrator"}

func (s *Service) realm(ctx context.Context, tenant tenancy.TenantID) (realm, error) {
	settings, err := s.cfg.Catalog.SSO(ctx, tenant)
	if err != nil {
		return realm{}, err
	}
	if settings.GetProvider() == nil {
		return realm{}, errNoProvider
	}
	key, err := s.cfg.Catalog.SecretsKey(ctx)
	return realm{settings, tenant, key}, err
}

// scope binds an encrypted value to its purpose, tenant and provider.
func (r realm) scope(purpose string) string {
	return "sso/" + string(r.tenant) + "/" + r.GetRegistration() + "/" + purpose
}

// secretScope makes a client secret useless with any other tenant, issuer or client.
func secretScope(tenant tenancy.TenantID, p *flotillav1.SSOProvider) string {
	return fmt.Sprintf("sso-client/%s/%q/%q", tenant, p.GetIssuer(), p.GetClientId())
}

// A client calls a realm's provider.
type client struct {
	realm
	providers *providers
	endpoints *endpoints
	oauth     oauth2.Config
}

func (s *Service) client(ctx context.Context, r realm) (*client, error) {
	p, c := r.GetProvider(), &client{realm: r, providers: s.providersOf(r.tenant)}
	secret, err := r.key.Decrypt(secretScope(r.tenant, p), r.GetClientSecret())
	if err != nil {
		return nil, &oauthError{codeServerError, "the provider was restored without its client secret: an administrator must set the secret again"}
	}
	if c.endpoints, err = c.providers.find(ctx, p.GetIssuer()); err != nil {
		return nil, &oauthError{codeUnavailable, err.Error()}
	}
	c.oauth = oauth2.Config{
		ClientID: p.GetClientId(), ClientSecret: string(secret), Endpoint: c.endpoints.Endpoint(),
		Scopes: slices.Compact(slices.Sorted(slices.Values(slices.Concat(c.endpoints.scopes, p.GetScopes())))),
	}
	c.oauth.Endpoint.AuthStyle = c.endpoints.authStyle
	return c, nil
}

// authorizationURL returns the provider's sign-in page for a flow.
func (c *client) authorizationURL(f *flow, state string) string {
	options := []oauth2.AuthCodeOption{oauth2.S256ChallengeOption(c.verifier(f)), gooidc.Nonce(f.Nonce), oauth2.SetAuthURLParam("redirect_uri", f.Callback)}
	switch issuer := c.GetProvider().GetIssuer(); {
	case issuer == googleIssuer: // it has no offline_access scope
		options = append(options, oauth2.AccessTypeOffline, oauth2.ApprovalForce)
	case strings.HasPrefix(issuer, entraIssuers):
		// Entra ID needs no prompt, and would block the people who may not give consent themselves.
	case slices.Contains(c.oauth.Scopes, gooidc.ScopeOfflineAccess): // OpenID Connect Core, section 11
		options = append(options, oauth2.ApprovalForce)
	}
	return c.oauth.AuthCodeURL(state, options...)
}

// An identity is a person as the provider describes them.
type identity struct {
	subject string
	claims  claims
	// userInfoClaims is set at the sign-in: see SSOSessionRecord.
	userInfoClaims []string
	// refreshToken is encrypted. It is nil if the provider issued none.
	refreshToken []byte
}

// exchange redeems the provider's code.
func (c *client) exchange(ctx context.Context, f *flow) (identity, error) {
	ctx = gooidc.ClientContext(ctx, c.providers.http)
	token, err := c.oauth.Exchange(ctx, f.Code, oauth2.VerifierOption(c.verifier(f)), oauth2.SetAuthURLParam("redirect_uri", f.Callback))
	if err != nil {
		return identity{}, requestError("redeem the authorization code", err)
	}
	id, err := c.verifyIDToken(ctx, token)
	if err != nil {
		return identity{}, err
	}
	if id.Nonce != f.Nonce {
		return identity{}, errors.New("the ID token has the wrong nonce")
	}
	who := identity{subject: id.Subject, refreshToken: c.encryptRefreshToken(token)}
	inToken, inUserInfo, err := c.sources(ctx, token, id, who.subject)
	if err != nil {
		return who, err
	}
	if who.userInfoClaims, err = sharedNames(inToken, inUserInfo); err != nil {
		return who, err
	}
	who.claims, err = parseClaims(inToken, inUserInfo).bounded(c.GetProvider())
	return who, err
}

// errGrantEnded means that the provider no longer vouches for a person, for example because the account is disabled.
var errGrantEnded = errors.New("the provider rejected the refresh token")

// refresh fetches a person's current claims. The result can have a new refresh token even if there is an error.
func (c *client) refresh(ctx context.Context, session *internalv1.SSOSessionRecord) (identity, error) {
	ctx = gooidc.ClientContext(ctx, c.providers.http)
	previous, err := c.key.Decrypt(c.scope("refresh"), session.GetRefreshToken())
	if err != nil {
		return identity{}, err
	}
	token, err := c.oauth.TokenSource(ctx, &oauth2.Token{RefreshToken: string(previous)}).Token()
	if rejected, ok := errors.AsType[*oauth2.RetrieveError](err); ok && endsGrant(rejected.ErrorCode) {
		return identity{}, errGrantEnded
	}
	if err != nil {
		return identity{}, requestError("redeem the refresh token", err)
	}
	who := identity{subject: session.GetSubject(), refreshToken: c.encryptRefreshToken(token)}
	var id *gooidc.IDToken
	if text, _ := token.Extra("id_token").(string); text != "" { // it is optional in a refresh
		if id, err = c.verifyIDToken(ctx, token); err != nil {
			return who, err
		}
	}
	inToken, inUserInfo, err := c.sources(ctx, token, id, who.subject)
	if err != nil {
		return who, err
	}
	// A refreshed ID token may repeat the original claims, while UserInfo omits a claim whose last value was removed.
	for _, name := range session.GetUserInfoClaims() {
		delete(inToken, name)
	}
	who.claims, err = parseClaims(inToken, inUserInfo).bounded(c.GetProvider())
	return who, err
}

// endsGrant reports whether an error code is about the person, rather than an outage or the client's settings.
func endsGrant(code string) bool {
	return slices.Contains([]string{codeInvalidGrant, codeAccessDenied, "interaction_required", "login_required", "consent_required"}, code)
}

func (c *client) encryptRefreshToken(token *oauth2.Token) []byte {
	if token.RefreshToken == "" || len(token.RefreshToken) > refreshTokenBytesMax {
		return nil
	}
	return c.key.Encrypt(c.scope("refresh"), []byte(token.RefreshToken))
}

func (c *client) verifyIDToken(ctx context.Context, token *oauth2.Token) (*gooidc.IDToken, error) {
	text, _ := token.Extra("id_token").(string)
	issuer := c.GetProvider().GetIssuer()
	id, err := gooidc.NewVerifier(issuer, keySet{c.providers.keys, issuer}, &gooidc.Config{
		ClientID: c.oauth.ClientID, Now: c.providers.now, SupportedSigningAlgs: auth.IssuerAlgorithms(),
	}).Verify(ctx, text)
	if err != nil {
		return nil, fmt.Errorf("the ID token is not valid: %.300s", err.Error())
	}
	var party struct {
		Authorized string `json:"azp"`
	}
	if id.Claims(&party) != nil || (party.Authorized != "" || len(id.Audience) > 1) && party.Authorized != c.oauth.ClientID {
		return nil, errors.New("the ID token was issued to another client")
	}
	if id.Subject == "" || len(id.Subject) > subjectBytesMax {
		return nil, errors.New("the ID token has no valid subject")
	}
	return id, nil
}

var errOtherSubject = errors.New("the provider returned the claims of another person")

// sources returns the claims of the ID token, which may be nil, and of the UserInfo endpoint. Providers differ in
// which of the two has the groups.
func (c *client) sources(ctx context.Context, token *oauth2.Token, id *gooidc.IDToken, subject string) (inToken, inUserInfo source, err error) {
	if id != nil {
		if id.Subject != subject {
			return nil, nil, errOtherSubject
		}
		inToken = readSource(id.Claims)
	}
	if c.endpoints.UserInfoEndpoint() == "" {
		return inToken, nil, nil
	}
	info, err := c.endpoints.UserInfo(ctx, oauth2.StaticTokenSource(token))
	if err != nil {
		return nil, nil, requestError("call the UserInfo endpoint", err)
	}
	if info.Subject != subject {
		return nil, nil, errOtherSubject
	}
	return inToken, readSource(info.Claims), nil
}

// keySet gives go-oidc the node's cache of issuer keys, which bounds their size and how often they are fetched.
type keySet struct {
	keys   *oidc.Keys
	issuer string
}

// VerifySignature implements gooidc.KeySet.
func (k keySet) VerifySignature(ctx context.Context, token string) ([]byte, error) {
	return auth.VerifyIssuerSignature(token, func(id string) (*auth.IssuerKeys, error) { return k.keys.Find(ctx, k.issuer, id) })
}
