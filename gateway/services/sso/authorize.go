package sso

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/url"
	"strings"

	"github.com/flotillakv/flotilla/gateway/services/console"
)

const (
	// loopbackPath is the path of the CLI's redirect URI.
	loopbackPath  = "/callback"
	stateBytesMax = 128
	// challengeChars is the length of a SHA-256 in unpadded base64.
	challengeChars = 43
)

// authorize starts a sign-in, and redirects to the provider.
func (s *Service) authorize(ctx context.Context, req *request) error {
	f := &flow{
		ReturnTo: req.form.Get("redirect_uri"), State: req.form.Get("state"), Challenge: req.form.Get("code_challenge"),
		Callback: s.redirectURI(req.tenant), Nonce: rand.Text(), ExpireMS: milliseconds(s.cfg.Now().Add(flowLifetime)),
	}
	if home := s.baseURL(req.tenant) + console.Path; f.ReturnTo != home && !isLocalClient(f.ReturnTo) {
		return &oauthError{codeInvalidRequest, "the redirect address is not allowed: open the console at " + home + ", or have the operator set --public-api-url and --public-ops-url"}
	}
	if req.form.Get("response_type") != "code" || req.form.Get("code_challenge_method") != "S256" || len(f.Challenge) != challengeChars || len(f.State) > stateBytesMax {
		return &oauthError{codeInvalidRequest, "the request must have response_type=code, an S256 code challenge, and a state of at most 128 bytes"}
	}
	req.flow = f
	r, err := s.realm(ctx, req.tenant)
	if err != nil {
		return err
	}
	if req.form.Has("user_code") {
		if f.UserCode, err = r.parseUserCode(req.form.Get("user_code"), s.cfg.Now()); err != nil {
			return err
		}
	}
	c, err := s.client(ctx, r)
	if err != nil {
		return err
	}
	req.redirect(c.authorizationURL(f, r.seal(asState, f)))
	return nil
}

// isLocalClient reports whether a redirect URI is that of the CLI, or of a console behind a tunnel. Any loopback port
// is allowed (RFC 8252, 7.3).
func isLocalClient(uri string) bool {
	at, err := url.Parse(uri)
	return err == nil && len(uri) <= urlBytesMax && isLoopback(at) && (uri == "http://"+at.Host+loopbackPath || uri == "http://"+at.Host+console.Path)
}

// callback receives the provider's response. It redeems nothing, because it cannot know whether this browser started
// the sign-in. The client proves that at the token endpoint.
func (s *Service) callback(ctx context.Context, req *request) error {
	r, err := s.realm(ctx, req.tenant)
	if err != nil {
		return err
	}
	if req.flow, err = r.open(asState, req.form.Get("state"), s.cfg.Now()); err != nil {
		return err
	}
	c, err := s.client(ctx, r)
	if err != nil {
		return err
	}
	switch req.flow.Code = req.form.Get("code"); {
	case req.form.Get("error") == "invalid_scope":
		return &oauthError{codeAccessDenied, fmt.Sprintf(
			"the provider returned \"invalid_scope\": %.300q. An administrator must allow the scopes %.300q at the provider, or change them with `sso set --scopes` and `--omit-scopes`",
			req.form.Get("error_description"), strings.Join(c.oauth.Scopes, " "))}
	case req.form.Has("error") || req.flow.Code == "":
		return &oauthError{codeAccessDenied, fmt.Sprintf("the provider returned %.50q: %.300q", req.form.Get("error"), req.form.Get("error_description"))}
	case (req.form.Has("iss") || c.endpoints.namesIssuer) && req.form.Get("iss") != r.GetProvider().GetIssuer():
		return &oauthError{codeAccessDenied, "the response comes from another provider"}
	}
	req.returnToClient(url.Values{"code": {r.seal(asCode, req.flow)}})
	return nil
}
