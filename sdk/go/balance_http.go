package flotilla

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/flotillakv/flotilla/sdk/go/internal/balance"
)

// TransportOptions configures a Transport.
type TransportOptions struct {
	// Base sends the requests. It defaults to http.DefaultTransport. For HTTPS, an *http.Transport is cloned per
	// service to verify certificates against the service name, unless TLSClientConfig.ServerName is set. Any other
	// RoundTripper must verify certificates itself.
	Base http.RoundTripper
	// Zone is the caller's zone. Instances in this zone are preferred.
	Zone string
}

// A Transport is an http.RoundTripper that resolves each URL's host as a service name in the registry.
//
//	transport := ns.Registry.Transport(nil)
//	defer transport.Close()
//	client := &http.Client{Transport: transport}
//	response, err := client.Get("http://orders/v1/orders/7")
//
// It picks an instance per request as Pick does, and prefers instances with fewer open requests. If it cannot connect within half a
// second, it tries another instance. It avoids an instance for a while after a connection failure or a timeout. If the registry is
// unavailable, it uses the last known instances. With HTTPS, each instance needs a certificate for the service name.
type Transport struct {
	services *ServiceCache
	opts     TransportOptions
	secure   secureTransports
}

// connectsMax is how many instances are tried for a request.
const connectsMax = 5

// Transport returns a load-balancing Transport.
func (r *Registry) Transport(opts *TransportOptions) *Transport {
	opts = orZero(opts)
	t := &Transport{services: r.Cache(), opts: *opts}
	t.services.balances = true
	if t.opts.Base == nil {
		t.opts.Base = http.DefaultTransport
	}
	t.secure.base, _ = t.opts.Base.(*http.Transport)
	return t
}

// Close stops watching services. Later requests fail.
func (t *Transport) Close() {
	t.services.Close()
	t.secure.close()
}

// RoundTrip implements http.RoundTripper.
func (t *Transport) RoundTrip(req *http.Request) (*http.Response, error) {
	service := strings.ToLower(req.URL.Hostname())
	known, _, err := t.services.lookUp(req.Context(), service)
	if err == nil { // a deadline that has already passed must not count as a timeout of an instance
		err = context.Cause(req.Context())
	}
	if err != nil {
		closeBody(req)
		return nil, err
	}
	base := t.opts.Base
	if req.URL.Scheme == "https" && t.secure.base != nil {
		base = t.secure.to(service)
	}
	var tried []string
	m := known.pool.Pick(t.opts.Zone, nil)
	if m == nil {
		closeBody(req)
		return nil, fmt.Errorf("flotilla: service %q has no healthy instances", service)
	}
	for {
		tried = append(tried, m.Address)
		mayRetry := len(tried) < connectsMax && (hasNoBody(req) || req.GetBody != nil) && known.pool.HasOther(tried)
		response, outcome, err := sendAttempt(base, req, m.Address, mayRetry)
		known.pool.Done(m, outcome)
		if outcome != balance.Unreachable || !mayRetry {
			return response, err
		}
		again, ok := rewound(req)
		if !ok {
			return nil, err
		}
		if req, m = again, known.pool.Pick(t.opts.Zone, tried); m == nil {
			closeBody(req)
			return nil, err
		}
	}
}

func hasNoBody(req *http.Request) bool { return req.Body == nil || req.Body == http.NoBody }

// rewound prepares req to be resent. It returns false if the body cannot be replayed.
func rewound(req *http.Request) (again *http.Request, ok bool) {
	if hasNoBody(req) {
		return req, true
	}
	body, err := req.GetBody()
	if err != nil {
		return nil, false
	}
	again = req.Clone(req.Context())
	again.Body = body
	return again, true
}

// closeBody closes the request body, as a RoundTripper must do even on errors.
func closeBody(req *http.Request) {
	if req.Body != nil {
		_ = req.Body.Close()
	}
}
