package intercept

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc/codes"

	"github.com/flotillakv/flotilla/gateway/pipeline/apierr"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

const (
	// originsMax bounds the entries of Origins, which requests of browsers are compared
	// with.
	originsMax = 256
	// anyOrigin allows the pages of every site.
	anyOrigin = "*"
	// tenantOrigins stands for the sites that each tenant names.
	tenantOrigins = "tenants"
	// allowOriginHeader names the origin that may read a response.
	allowOriginHeader = "Access-Control-Allow-Origin"
	// preflightSeconds is how long a browser may cache a preflight response. It is Chrome's maximum.
	preflightSeconds = "7200"
)

// Origins are the sites, such as https://app.example.com, that may call the API from a browser. Their
// credentials still determine their permissions. The zero value allows none.
type Origins struct {
	allowed []string
	// tenants lets each tenant allow its own origins.
	tenants bool
}

// ParseOrigins reads origins as ParseOrigin does, and tenantOrigins.
func ParseOrigins(list []string) (Origins, error) {
	if len(list) > originsMax {
		return Origins{}, fmt.Errorf("too many origins: got %d, the limit is %d", len(list), originsMax)
	}
	var o Origins
	for _, text := range list {
		if text == tenantOrigins {
			o.tenants = true
			continue
		}
		origin, err := ParseOrigin(text)
		if err != nil {
			return Origins{}, fmt.Errorf("%w, and %s allows the origins that each tenant configures", err, tenantOrigins)
		}
		o.allowed = append(o.allowed, origin)
	}
	return o, nil
}

// ParseOrigin reads an origin: a scheme, a host and, if it is not the scheme's own, a port.
// https://*.example.com is every name under example.com, and * every site. It returns it as
// browsers spell it.
func ParseOrigin(text string) (string, error) {
	if text == anyOrigin {
		return text, nil
	}
	origin := strings.ToLower(strings.TrimSuffix(text, "/"))
	at, err := url.Parse(origin)
	if err != nil || at.Host == "" || at.Scheme+"://"+at.Host != origin || strings.Contains(strings.TrimPrefix(at.Host, "*."), "*") {
		return "", fmt.Errorf("invalid origin %q: expected a form such as https://app.example.com, https://*.example.com or http://localhost:5173; * allows all origins", text)
	}
	switch at.Scheme {
	case "https":
		origin = strings.TrimSuffix(origin, ":443")
	case "http":
		origin = strings.TrimSuffix(origin, ":80")
	}
	return origin, nil
}

// allows reports whether the pages of an origin may call, by a list of ParseOrigin's.
func allows(list []string, origin string) bool {
	return origin != "" && slices.ContainsFunc(list, func(allowed string) bool {
		scheme, parent, under := strings.Cut(allowed, "*")
		return allowed == anyOrigin || allowed == origin ||
			under && len(origin) > len(scheme)+len(parent) && strings.HasPrefix(origin, scheme) && strings.HasSuffix(origin, parent)
	})
}

// ofTenant is a response that its origin may read only if the caller's tenant allows that origin. On
// streams, another goroutine may authenticate the caller, so only the responding goroutine touches the
// headers.
type ofTenant struct {
	http.ResponseWriter
	origin string
	// kept is set if the tenant disallows the origin.
	kept atomic.Bool
}

type ofTenantKey struct{}

// settle removes the origin just before the headers are written.
func (a *ofTenant) settle() {
	if a.kept.Load() {
		a.Header().Del(allowOriginHeader)
	}
}

// WriteHeader implements http.ResponseWriter.
func (a *ofTenant) WriteHeader(status int) {
	a.settle()
	a.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (a *ofTenant) Write(p []byte) (int, error) {
	a.settle()
	return a.ResponseWriter.Write(p) //nolint:wrapcheck // it is the server's
}

// Flush implements http.Flusher, which streams need.
func (a *ofTenant) Flush() { _ = a.FlushError() }

// FlushError is called by http.ResponseController.
func (a *ofTenant) FlushError() error {
	a.settle()
	return http.NewResponseController(a.ResponseWriter).Flush() //nolint:wrapcheck // it is the server's
}

// Unwrap is for http.ResponseController.
func (a *ofTenant) Unwrap() http.ResponseWriter { return a.ResponseWriter }

// errOrigin explains a failed preflight. An authentication error would mislead, because browsers never send
// a credential with a preflight.
var errOrigin = &refusal.Error{
	Reason: flotillav1.Reason_REASON_PERMISSION_DENIED, Code: codes.PermissionDenied,
	Message: "browser requests from this origin are not allowed", Advice: "add the origin to --allow-origins on the nodes",
}

// Handler adds CORS headers for these origins and serves preflights. A preflight is anonymous, so if
// tenants have their own origins, all preflights succeed. The Authenticator then hides the response from
// origins that the tenant does not allow.
func (o Origins) Handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		header := w.Header()
		if len(o.allowed) > 0 || o.tenants {
			header.Add("Vary", "Origin")
		}
		origin := r.Header.Get("Origin")
		if origin == "" {
			next.ServeHTTP(w, r)
			return
		}
		r = r.WithContext(context.WithValue(r.Context(), fromBrowserKey{}, true))
		allowed := allows(o.allowed, origin)
		asksBefore := r.Method == http.MethodOptions && r.Header.Get("Access-Control-Request-Method") != ""
		if !allowed && !o.tenants {
			if asksBefore {
				_, id := WithRequestID(r.Context())
				header.Set(RequestIDHeader, id)
				apierr.WriteHTTP(w, errOrigin, id)
				return
			}
			next.ServeHTTP(w, r)
			return
		}
		header.Set(allowOriginHeader, origin)
		if !asksBefore {
			header.Set("Access-Control-Expose-Headers", "*") // the wildcard works without cookies
			if allowed {
				next.ServeHTTP(w, r)
				return
			}
			answer := &ofTenant{ResponseWriter: w, origin: origin}
			next.ServeHTTP(answer, r.WithContext(context.WithValue(r.Context(), ofTenantKey{}, answer)))
			answer.settle() // an empty response has not written its headers yet
			return
		}
		header.Set("Access-Control-Allow-Methods", "GET, HEAD, POST, PUT, DELETE")
		header.Set("Access-Control-Allow-Headers", r.Header.Get("Access-Control-Request-Headers")) // * would leave Authorization out
		header.Set("Access-Control-Max-Age", preflightSeconds)
		w.WriteHeader(http.StatusNoContent)
	})
}

// fromBrowserKey marks the context of a request that has an Origin header.
type fromBrowserKey struct{}

// keepFromOthers hides a response from origins that the tenant does not allow.
func (a *Authenticator) keepFromOthers(ctx context.Context, id tenancy.TenantID) error {
	answer, ok := ctx.Value(ofTenantKey{}).(*ofTenant)
	if !ok {
		return nil
	}
	tenant, err := a.records.Tenant(ctx, id)
	if err != nil || !allows(tenant.Origins, answer.origin) {
		answer.kept.Store(true)
	}
	return err
}
