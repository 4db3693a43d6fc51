package flotilla

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strings"
	"time"

	"connectrpc.com/connect"
)

// Config is how a client reaches Flotilla. URL or URLs, and APIKey are required;
// zero fields take the defaults.
type Config struct {
	// URL is the base URL of the API, such as http://127.0.0.1:7700.
	URL string
	// URLs are the base URLs of several nodes, any of which serves everything:
	// the client talks to one and moves on to the next when it stops, cannot be
	// reached, or cannot reach the others. Calls of KV go to the one that leads the
	// namespace, if these are the URLs that the nodes advertise; serializable reads,
	// which any replica answers, do not. With URL it is one more.
	URLs []string
	// APIKey is the tenant's API key, flk_<id>_<secret>, or a token. White space around
	// it, such as the line break at the end of a file, does no harm. It is not shown where
	// the Config is printed or logged.
	APIKey string
	// Timeout is the deadline of a call whose context has none, retries
	// included. Default 10 s. A call is tried until its deadline; but a write that may
	// have been applied is given up nine minutes after that, as the server knows requests
	// for ten. OutcomeUnknown reports whether a write that failed may have been applied.
	Timeout time.Duration
	// AttemptsMax is how often a call is tried at most. Default as often as its time allows.
	AttemptsMax int
	// TLS configures https URLs. Default: the system's roots.
	TLS *tls.Config
	// DialContext opens the client's connections, for example through a tunnel. It has no effect
	// with HTTPClient. Default: that of net.Dialer.
	DialContext func(ctx context.Context, network, address string) (net.Conn, error)
	// HTTPClient replaces the client's own, for tests and proxies. It must
	// speak HTTP/2, and give redirects back instead of following them.
	HTTPClient connect.HTTPClient
	// OnStateChange is called when the client is interrupted, and when it is connected again:
	// see State. Calls come one after the other. Default nobody.
	OnStateChange func(State)
	// Tracing carries traces to the server, and with messages. Default nothing does.
	Tracing *Tracing
}

// Tracing is how traces travel: with each call, so that what the server does is a part of its caller's trace, and in
// the attributes of messages. With OpenTelemetry:
//
//	&flotilla.Tracing{
//		Inject: func(ctx context.Context, attributes map[string]string) {
//			otel.GetTextMapPropagator().Inject(ctx, propagation.MapCarrier(attributes))
//		},
//		Extract: func(ctx context.Context, attributes map[string]string) context.Context {
//			return otel.GetTextMapPropagator().Extract(ctx, propagation.MapCarrier(attributes))
//		},
//	}
type Tracing struct {
	// Inject puts the context's trace into the attributes of a message that is sent. Of a call the server is told
	// what "traceparent" is then.
	Inject func(ctx context.Context, attributes map[string]string)
	// Extract returns the context for whoever deals with a message.
	Extract func(ctx context.Context, attributes map[string]string) context.Context
}

func (c Config) withDefaults() Config {
	c.Timeout = cmp.Or(c.Timeout, 10*time.Second)
	if c.HTTPClient == nil {
		client := newHTTPClient(c.TLS, len(c.endpoints()) > 1)
		if c.DialContext != nil {
			client.connections.dial = c.DialContext
		}
		c.HTTPClient = client
	}
	return c
}

// endpoints are the base URLs, of which there is at least one.
func (c Config) endpoints() []string {
	if c.URL == "" && len(c.URLs) > 0 {
		return c.URLs
	}
	return append([]string{c.URL}, c.URLs...)
}

func (c Config) validate() error {
	var errs []error
	for _, endpoint := range c.endpoints() {
		u, err := url.Parse(endpoint)
		if err != nil || u.Host == "" || (u.Scheme != "http" && u.Scheme != "https") {
			errs = append(errs, fmt.Errorf("the URL %q is not of the form http://host:port or https://host:port", redactURL(endpoint)))
		}
	}
	if c.APIKey == "" {
		errs = append(errs, errors.New("the APIKey is missing"))
	}
	if strings.ContainsFunc(c.APIKey, func(r rune) bool { return r <= ' ' || r > '~' }) {
		errs = append(errs, errors.New("the APIKey has a line break, a space or another character within that no key has: is it whole, and one alone?"))
	}
	if c.Timeout < 0 || c.AttemptsMax < 0 {
		errs = append(errs, errors.New("neither Timeout nor AttemptsMax can be negative"))
	}
	return errors.Join(errs...)
}

// orNone is what a caller has set, which is nothing if the options are nil.
func orNone[T any](opts *T) *T {
	if opts == nil {
		return new(T)
	}
	return opts
}
