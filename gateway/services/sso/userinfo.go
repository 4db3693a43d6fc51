package sso

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"strings"

	gooidc "github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"
)

const (
	errTokenRejected = rejectionError("the UserInfo endpoint rejected the access token. If it always does, an administrator can run `sso set --skip-userinfo`")
	errOtherSubject  = rejectionError("the provider returned the claims of another person")
)

// userInfo returns the claims of the UserInfo endpoint, or nil if there is none or the settings skip it. go-oidc would
// fetch the keys for a signed response without our limits, and would check neither its issuer nor its audience.
func (c *client) userInfo(ctx context.Context, token *oauth2.Token, subject string) (source, error) {
	if c.endpoints.userInfoURL == "" || c.GetProvider().GetCompatibility().GetSkipUserinfo() {
		return nil, nil
	}
	decode, err := c.fetchUserInfo(ctx, token)
	if err != nil {
		return nil, err
	}
	switch claims := readSource(decode); {
	case claims == nil:
		return nil, errors.New("the UserInfo response is not a JSON object")
	case claims["sub"] != subject:
		return nil, errOtherSubject
	default:
		return claims, nil
	}
}

func (c *client) fetchUserInfo(ctx context.Context, token *oauth2.Token) (decode func(any) error, err error) {
	const action = "call the UserInfo endpoint"
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, c.endpoints.userInfoURL, http.NoBody)
	if err != nil {
		return nil, requestError(action, err)
	}
	token.SetAuthHeader(request)
	response, err := c.providers.http.Do(request)
	if err != nil {
		return nil, requestError(action, err)
	}
	defer response.Body.Close()
	// A 403 without a challenge (RFC 6750, section 3) may come from a firewall.
	if status := response.StatusCode; status == http.StatusUnauthorized || status == http.StatusForbidden && response.Header.Get("WWW-Authenticate") != "" {
		return nil, errTokenRejected
	}
	body, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		return nil, requestError(action, err)
	}
	if kind, _, _ := mime.ParseMediaType(response.Header.Get("Content-Type")); kind != "application/jwt" {
		return func(into any) error { return json.Unmarshal(body, into) }, nil
	}
	// A signed response names its issuer and audience, but need not expire (OpenID Connect Core, section 5.3.2).
	signed, err := c.verify(ctx, strings.TrimSpace(string(body)), gooidc.Config{SkipExpiryCheck: true})
	if err != nil {
		return nil, fmt.Errorf("the signed UserInfo response is not valid: %.300s", err.Error())
	}
	if !signed.Expiry.IsZero() && signed.Expiry.Before(c.providers.now()) {
		return nil, errors.New("the signed UserInfo response has expired")
	}
	return signed.Claims, nil
}
