package login

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"golang.org/x/oauth2"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
)

// A server is a cluster's OAuth endpoints for one tenant, or for the operators.
type server struct {
	oauth2.Config
	base string
	http *http.Client
}

func (a *account) server(env *term.Env) (*server, error) {
	base, client, err := api.NewFailoverClient(strings.Join(a.urls(), ","), a.CAFile, env.Dial)
	if err != nil {
		return nil, err
	}
	client.Timeout, client.CheckRedirect = api.CallTimeout, func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	if a.operator {
		base += "/sso/operators/"
	} else {
		base += "/sso/tenants/" + a.Tenant + "/"
	}
	return &server{base: base, http: client, ClientID: "cli", Endpoint: oauth2.Endpoint{
		AuthURL: base + "authorize", TokenURL: base + "token", DeviceAuthURL: base + "device", AuthStyle: oauth2.AuthStyleInParams,
	}}, nil
}

// signInWithDeviceCode implements RFC 8628.
func (s *server) signInWithDeviceCode(ctx context.Context, env *term.Env) (*oauth2.Token, error) {
	ctx = context.WithValue(ctx, oauth2.HTTPClient, s.http)
	code, err := s.DeviceAuth(ctx)
	if err != nil {
		return nil, err
	}
	term.Writef(env.Err, "Open this page on any device:\n\n  %s\n\nThen enter the code %s\n", code.VerificationURI, code.UserCode)
	ctx, cancel := context.WithTimeoutCause(ctx, signInTimeout, errTimeout)
	defer cancel()
	for {
		token, err := s.DeviceAccessToken(ctx, code)
		rejected, responded := errors.AsType[*oauth2.RetrieveError](err)
		switch {
		case err == nil, responded && rejected.ErrorCode != "" && rejected.ErrorCode != "temporarily_unavailable":
			return token, err
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case errors.Is(err, context.DeadlineExceeded):
			return nil, errTimeout
		}
		// A restarting node or a network error does not invalidate the code.
	}
}

func (s *server) revoke(ctx context.Context, credential string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, s.base+"revoke", strings.NewReader(url.Values{"token": {credential}}.Encode()))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	response, err := s.http.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return unexpected(response)
	}
	return nil
}

// describe replaces the library's error text with the server's explanation.
func describe(err error) error {
	switch rejected, ok := errors.AsType[*oauth2.RetrieveError](err); {
	case !ok:
		return err
	case rejected.ErrorDescription != "":
		return errors.New(rejected.ErrorDescription)
	default:
		return unexpected(rejected.Response)
	}
}

func unexpected(response *http.Response) error {
	return fmt.Errorf("%s returned %s: check the URL's scheme and port, and that the node's version supports single sign-on", response.Request.URL.Host, response.Status)
}
