package sso

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"time"

	"connectrpc.com/connect"

	"github.com/flotillakv/flotilla/gateway/pipeline/apierr"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/services/console"
	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	endpointTimeout = 30 * time.Second
	// formBytesMax limits a request's body and its query.
	formBytesMax = 16 << 10
)

// The error codes of RFC 6749 and RFC 8628.
const (
	codeInvalidRequest   = "invalid_request"
	codeInvalidGrant     = "invalid_grant"
	codeUnsupportedGrant = "unsupported_grant_type"
	codeAccessDenied     = "access_denied"
	codeServerError      = "server_error"
	codeUnavailable      = "temporarily_unavailable"
	codePending          = "authorization_pending"
	codeExpired          = "expired_token"
)

// oauthError is an error response of the endpoints.
type oauthError struct {
	Code        string `json:"error"`
	Description string `json:"error_description"`
}

func (e *oauthError) Error() string { return e.Description }

// Is makes the caller's mistakes count as failed logins.
func (e *oauthError) Is(target error) bool {
	return target == tenancy.ErrUnauthenticated && (e.Code == codeInvalidRequest || e.Code == codeInvalidGrant || e.Code == codeAccessDenied)
}

func (s *Service) mountEndpoints(mux *http.ServeMux, m *intercept.Middleware, prefix string) {
	for _, e := range []struct {
		method, path, procedure string
		handle                  func(context.Context, *request) error
	}{
		{http.MethodGet, "authorize", "sso.Authorize", s.authorize},
		{http.MethodGet, "callback", "sso.Callback", s.callback},
		{http.MethodPost, "token", "sso.SignIn", s.token},
		{http.MethodPost, "device", "sso.Device", s.device},
		{http.MethodPost, "revoke", "sso.SignOut", s.revoke},
	} {
		mux.HandleFunc(e.method+" "+prefix+e.path, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Cache-Control", "no-store")
			w.Header().Set("Referrer-Policy", "no-referrer")
			_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(endpointTimeout + intercept.ReadSlack)) // not every writer supports deadlines
			r.Body = http.MaxBytesReader(w, r.Body, formBytesMax)
			req := &request{http: r, tenant: tenancy.TenantID(r.PathValue("tenant")), guard: s.cfg.Guard, handle: e.handle}
			req.Procedure, req.Timeout = e.procedure, endpointTimeout
			m.RunHTTP(w, r, &req.HTTPCall, req, func(string) string { return prefix + e.path })
		})
	}
}

// A request is a call to an endpoint. It implements intercept.Protocol.
type request struct {
	intercept.HTTPCall
	http   *http.Request
	guard  *intercept.LoginLimiter
	handle func(context.Context, *request) error

	tenant tenancy.TenantID
	form   url.Values
	// flow is set once the client's redirect URI has been validated. Errors then go to the client.
	flow *flow
}

// Authenticate implements intercept.Protocol. The endpoints are for callers who have no credential yet.
func (*request) Authenticate(context.Context) (*tenancy.Principal, error) { return nil, nil }

// Handle implements intercept.Protocol.
func (r *request) Handle(ctx context.Context) error {
	if r.tenant != "" {
		if err := tenancy.ValidateName("tenant", string(r.tenant)); err != nil {
			return &oauthError{codeInvalidRequest, err.Error()}
		}
	}
	if len(r.http.URL.RawQuery) > formBytesMax || r.http.ParseForm() != nil {
		return &oauthError{codeInvalidRequest, "the parameters must be URL-encoded, and at most 16 KiB"}
	}
	if r.form = r.http.Form; r.http.Method == http.MethodPost {
		r.form = r.http.PostForm
	}
	return r.guard.Limit(r.Peer, r.Procedure+"/"+string(r.tenant), func() error { return r.handle(ctx, r) })
}

// Fail implements intercept.Protocol.
func (r *request) Fail(_ context.Context, err error) (code connect.Code, internal bool) {
	status := http.StatusBadRequest
	failure, ok := errors.AsType[*oauthError](err)
	if code = connect.CodeUnauthenticated; !ok {
		converted := apierr.ToConnect(err, r.ID())
		code, internal, status = converted.Code(), apierr.IsInternal(err), apierr.HTTPStatus(err)
		failure = &oauthError{codeUnavailable, converted.Message()}
		if code == connect.CodePermissionDenied || code == connect.CodeUnauthenticated {
			failure.Code = codeAccessDenied
		}
	}
	switch {
	case r.flow != nil:
		r.returnToClient(url.Values{"error": {failure.Code}, "error_description": {failure.Description}})
	case r.http.Method == http.MethodPost:
		r.writeJSON(status, failure)
	default:
		http.Error(r, "Sign-in failed: "+failure.Description+".", status)
	}
	return code, internal
}

// returnToClient redirects to the console or the CLI. The console gets a fragment, which reaches no proxy's log.
func (r *request) returnToClient(result url.Values) {
	result.Set("state", r.flow.State)
	separator := "?"
	if strings.HasSuffix(r.flow.ReturnTo, console.Path) {
		separator = "#"
	}
	r.redirect(r.flow.ReturnTo + separator + result.Encode())
}

func (r *request) redirect(to string) {
	r.Header().Set("Location", to)
	r.WriteHeader(http.StatusSeeOther)
}

func (r *request) writeJSON(status int, body any) {
	r.Header().Set("Content-Type", "application/json")
	r.WriteHeader(status)
	_ = json.NewEncoder(r).Encode(body) // the caller may have gone
}

// by attributes catalog changes to a person.
func (r *request) by(ctx context.Context, person string) context.Context {
	actor := "operator:" + intercept.OperatorName(person)
	if r.tenant != "" {
		actor = (&tenancy.Principal{Tenant: r.tenant, Person: person}).Actor()
	}
	return audit.WithAct(ctx, audit.Act{Actor: actor, Address: r.Peer, Procedure: r.Procedure, RequestID: r.ID()})
}
