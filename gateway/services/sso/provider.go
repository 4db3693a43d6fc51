package sso

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	gooidc "github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"github.com/flotillakv/flotilla/gateway/outbound/oidc"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
	"github.com/flotillakv/flotilla/tenancy/secrets"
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
	// flowMaster is the master key with which the current sign-in began, if it began in an earlier request.
	flowMaster *secrets.Key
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
	return realm{SSORecord: settings, tenant: tenant, key: key}, err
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
		return nil, &oauthError{codeServerError, "the provider was restored without its client secret, or its master key is missing: an administrator must set the secret again"}
	}
	if c.endpoints, err = c.providers.find(ctx, p.GetIssuer()); err != nil {
		return nil, &oauthError{codeUnavailable, err.Error()}
	}
	scopes := slices.DeleteFunc(slices.Concat([]string{gooidc.ScopeOpenID}, c.endpoints.scopes, p.GetScopes()), c.omits)
	slices.Sort(scopes)
	c.oauth = oauth2.Config{ClientID: p.GetClientId(), ClientSecret: string(secret), Endpoint: c.endpoints.oauth, Scopes: slices.Compact(scopes)}
	return c, nil
}

func (c *client) omits(scope string) bool {
	return slices.Contains(c.GetProvider().GetCompatibility().GetOmitScopes(), scope)
}

// authorizationURL returns the provider's sign-in page for a flow.
func (c *client) authorizationURL(f *flow, state string) string {
	options := []oauth2.AuthCodeOption{oauth2.S256ChallengeOption(c.verifier(f)), gooidc.Nonce(f.Nonce), oauth2.SetAuthURLParam("redirect_uri", f.Callback)}
	switch issuer := c.GetProvider().GetIssuer(); {
	case issuer == googleIssuer && !c.omits(gooidc.ScopeOfflineAccess): // it has no offline_access scope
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

// A rejectionError means that the provider no longer vouches for a session, for example because the account is disabled.
// Unlike after an outage, only a new sign-in can help.
type rejectionError string

func (r rejectionError) Error() string { return string(r) }

// refresh fetches a person's current claims. The result can have a new refresh token even if there is an error.
func (c *client) refresh(ctx context.Context, session *internalv1.SSOSessionRecord) (identity, error) {
	ctx = gooidc.ClientContext(ctx, c.providers.http)
	previous, err := c.key.Decrypt(c.scope("refresh"), session.GetRefreshToken())
	if err != nil && len(session.GetRefreshToken()) > 0 {
		return identity{}, rejectionError("its master key was retired or lost")
	}
	if err != nil {
		return identity{}, err
	}
	token, err := c.oauth.TokenSource(ctx, &oauth2.Token{RefreshToken: string(previous)}).Token()
	if rejected, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
		// The description is shown to the tenant, and may quote the token.
		rejected.ErrorDescription = strings.ReplaceAll(rejected.ErrorDescription, string(previous), "[redacted]")
		if endsGrant(rejected) {
			return identity{}, rejectionError(fmt.Sprintf("the provider rejected the refresh token with %.50q: %.300q", rejected.ErrorCode, rejected.ErrorDescription))
		}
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
	if inToken == nil && inUserInfo == nil {
		return who, rejectionError("the refresh returned no claims, because the provider sent no ID token and UserInfo is not used")
	}
	who.claims, err = refreshedClaims(session, inToken, inUserInfo).bounded(c.GetProvider())
	return who, err
}

// endsGrant reports whether an error response is about the grant, rather than an outage or the client's secret. Providers
// do not agree on a code: Dex uses invalid_request, and Auth0 has mfa_required. So the known exceptions are listed instead.
func endsGrant(response *oauth2.RetrieveError) bool {
	switch response.ErrorCode {
	case codeInvalidGrant:
		return true
	case "", codeServerError, codeUnavailable, "slow_down": // without a code, it may come from a proxy
		return false
	case "invalid_client", "unauthorized_client": // the sessions work again once an administrator has fixed the client
		return false
	}
	status := response.Response.StatusCode
	return status < http.StatusInternalServerError && status != http.StatusRequestTimeout && status != http.StatusTooManyRequests
}

func (c *client) encryptRefreshToken(token *oauth2.Token) []byte {
	if token.RefreshToken == "" || len(token.RefreshToken) > refreshTokenBytesMax {
		return nil
	}
	return c.key.Encrypt(c.scope("refresh"), []byte(token.RefreshToken))
}

func (c *client) verifyIDToken(ctx context.Context, token *oauth2.Token) (*gooidc.IDToken, error) {
	text, _ := token.Extra("id_token").(string)
	id, err := c.verify(ctx, text, gooidc.Config{})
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

// verify checks the signature, issuer and audience of a JWT, and its expiry unless cfg skips that.
func (c *client) verify(ctx context.Context, text string, cfg gooidc.Config) (*gooidc.IDToken, error) {
	issuer := c.GetProvider().GetIssuer()
	cfg.ClientID, cfg.Now, cfg.SupportedSigningAlgs = c.oauth.ClientID, c.providers.now, auth.IssuerAlgorithms()
	return gooidc.NewVerifier(issuer, keySet{c.providers.keys, issuer}, &cfg).Verify(ctx, text)
}

// sources returns the claims of the ID token, which may be nil, and of the UserInfo endpoint. Providers differ in
// which of the two has the groups.
func (c *client) sources(ctx context.Context, token *oauth2.Token, id *gooidc.IDToken, subject string) (inToken, inUserInfo source, err error) {
	if id != nil {
		if id.Subject != subject {
			return nil, nil, errOtherSubject
		}
		inToken = readSource(id.Claims)
	}
	inUserInfo, err = c.userInfo(ctx, token, subject)
	return inToken, inUserInfo, err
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
