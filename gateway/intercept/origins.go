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

	"github.com/flotillakv/flotilla/gateway/apierr"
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
	// allowOriginHeader tells a browser whose pages may see an answer.
	allowOriginHeader = "Access-Control-Allow-Origin"
	// preflightSeconds is how long a browser may go by the answer to a preflight: as long
	// as Chrome does at most.
	preflightSeconds = "7200"
)

// Origins are the sites, such as https://app.example.com, whose pages may call the API from
// a browser. What they may do there is up to the credentials that they send. The zero value
// allows none.
type Origins struct {
	allowed []string
	// tenants says that each tenant may name sites of its own.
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

// ofTenant is an answer that is given to the pages of its origin only if the caller's tenant
// has named it. Who calls may be found out by another goroutine than the one that answers, as on
// streams: that one alone touches the headers, when it writes them.
type ofTenant struct {
	http.ResponseWriter
	origin string
	// kept says that the tenant has not named the origin.
	kept atomic.Bool
}

type ofTenantKey struct{}

// settle takes the origin out of headers that are about to be written.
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

// FlushError is what http.ResponseController calls.
func (a *ofTenant) FlushError() error {
	a.settle()
	return http.NewResponseController(a.ResponseWriter).Flush() //nolint:wrapcheck // it is the server's
}

// Unwrap is for http.ResponseController.
func (a *ofTenant) Unwrap() http.ResponseWriter { return a.ResponseWriter }

// errOrigin is for those who look why a browser does not let their page call: a credential, which a
// browser never sends with this question, would not help.
var errOrigin = &refusal.Error{
	Reason: flotillav1.Reason_REASON_PERMISSION_DENIED, Code: codes.PermissionDenied,
	What: "browser requests from this origin are not allowed", Advice: "add the origin to --allow-origins on the nodes",
}

// Handler has browsers give a handler's answers to the pages of these origins, and answers
// what they ask before a request that is not a plain one. Who will call is not known then: if
// tenants name sites it says yes to all, and the Authenticator keeps the answer from those
// that the tenant has not named.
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
			header.Set("Access-Control-Expose-Headers", "*") // which is every one, as no cookies are taken
			if allowed {
				next.ServeHTTP(w, r)
				return
			}
			answer := &ofTenant{ResponseWriter: w, origin: origin}
			next.ServeHTTP(answer, r.WithContext(context.WithValue(r.Context(), ofTenantKey{}, answer)))
			answer.settle() // of an answer without a word the server writes the headers now
			return
		}
		header.Set("Access-Control-Allow-Methods", "GET, HEAD, POST, PUT, DELETE")
		header.Set("Access-Control-Allow-Headers", r.Header.Get("Access-Control-Request-Headers")) // * would leave Authorization out
		header.Set("Access-Control-Max-Age", preflightSeconds)
		w.WriteHeader(http.StatusNoContent)
	})
}

// keepFromOthers keeps the answer to a tenant's call from the pages of sites that it has not
// named.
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
