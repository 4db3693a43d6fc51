package flotilla

import (
	"fmt"
	"net"
	"net/http"
	"strconv"
	"strings"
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
// It picks an instance per request, and tries another if it cannot connect. If the registry is unavailable, it
// uses the last known instances. With HTTPS, each instance needs a certificate for the service name.
type Transport struct {
	services *ServiceCache
	opts     TransportOptions
	secure   secureTransports
}

// connectsMax is how many instances are tried for a request.
const connectsMax = 3

// Transport returns a load-balancing Transport.
func (r *Registry) Transport(opts *TransportOptions) *Transport {
	opts = orZero(opts)
	t := &Transport{services: r.Cache(), opts: *opts}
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
	instances, err := t.services.Instances(req.Context(), service)
	if err != nil {
		closeBody(req)
		return nil, err
	}
	base := t.opts.Base
	if req.URL.Scheme == "https" && t.secure.base != nil {
		base = t.secure.to(service)
	}
	for tries := 1; ; tries++ {
		index := Pick(instances, t.opts.Zone)
		if index < 0 {
			closeBody(req)
			return nil, fmt.Errorf("flotilla: service %q has no healthy instances", service)
		}
		response, err := base.RoundTrip(to(&instances[index], req))
		if err == nil || tries == connectsMax || len(instances) == 1 || !neverConnected(err) {
			return response, err
		}
		again, ok := rewound(req)
		if !ok {
			return nil, err
		}
		req = again
		instances = append(instances[:index:index], instances[index+1:]...)
	}
}

// to returns a copy of req addressed to an instance. The Host header still names the service.
func to(instance *Instance, req *http.Request) *http.Request {
	req = req.Clone(req.Context())
	if req.Host == "" {
		req.Host = req.URL.Host
	}
	switch {
	case instance.Port != 0:
		req.URL.Host = net.JoinHostPort(instance.Address, strconv.Itoa(instance.Port))
	case strings.Contains(instance.Address, ":"):
		req.URL.Host = "[" + instance.Address + "]"
	default:
		req.URL.Host = instance.Address
	}
	return req
}

// rewound prepares req to be resent. It returns false if the body cannot be replayed.
func rewound(req *http.Request) (again *http.Request, ok bool) {
	if req.Body == nil || req.Body == http.NoBody {
		return req, true
	}
	if req.GetBody == nil {
		return nil, false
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
