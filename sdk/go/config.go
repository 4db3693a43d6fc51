package flotilla

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"strings"
	"time"

	"connectrpc.com/connect"
)

// Config configures a Client. APIKey and either URL or URLs are required. Zero fields use their defaults.
type Config struct {
	// URL is the base URL of the API, such as http://127.0.0.1:7700.
	URL string
	// URLs lists more nodes, in addition to or instead of URL. Any node can serve any request. The client fails
	// over when its node stops, is unreachable, or is partitioned from the cluster. A call that takes two seconds is
	// also sent to the next node, with the same request ID. If the URLs match those that the nodes advertise, KV
	// calls other than serializable reads go directly to the namespace's leader.
	//
	// The client starts at the first URL. After a second, it moves to a random node in the same region, so that many
	// clients share the nodes. It uses other regions only for failover. It also fails over if a node has reached
	// connections_max.
	URLs []string
	// KeepURLOrder keeps the client at its first URL until that fails, and then uses the others in order. Serverless
	// implies it.
	KeepURLOrder bool
	// APIKey is an API key (flk_<id>_<secret>) or a token. Surrounding whitespace is ignored. It is redacted when
	// the Config is printed or logged.
	APIKey string
	// Timeout limits a call, including retries, if its context has no deadline. It defaults to 10 s. Calls are
	// retried until their deadline, but a write with an unknown outcome is retried for at most nine minutes,
	// because the server remembers request IDs for ten. Use OutcomeUnknown to check a failed write.
	Timeout time.Duration
	// AttemptsMax limits the attempts per call. By default, only the deadline limits them. Unless it is 1, a slow
	// attempt can use several URLs.
	AttemptsMax int
	// TLS configures https URLs. Default: the system's roots.
	TLS *tls.Config
	// DialContext opens the client's connections, for example through a tunnel. It has no effect
	// with HTTPClient. Default: that of net.Dialer.
	DialContext func(ctx context.Context, network, address string) (net.Conn, error)
	// HTTPClient replaces the built-in HTTP client, for tests and proxies. It must support HTTP/2 and must not
	// follow redirects.
	HTTPClient connect.HTTPClient
	// OnStateChange, if set, is called when the client disconnects or reconnects. Calls are sequential. See State.
	OnStateChange func(State)
	// Logger gets a warning when the client waits on a quota, at most once per minute. Default: slog.Default().
	Logger *slog.Logger
	// Tracing, if set, propagates trace context in calls and queue messages.
	Tracing *Tracing
	// Serverless is for processes that are frozen between invocations. Calls use plain HTTP/1.1 requests, and leave no
	// stream, timer or probe behind. Locks, leases, watches and consumers still run in the background until you end them.
	// OnStateChange is not supported.
	Serverless bool
	// HideProcess stops the client from sending its host name, process ID and ProcessName with locks and campaigns.
	// See LockClaim.
	HideProcess bool
	// ProcessName defaults to the name of the executable.
	ProcessName string
}

// Tracing propagates trace context to the server and through message attributes. With OpenTelemetry:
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
	// Inject writes the trace context into a message's attributes. For calls, only "traceparent" is sent.
	Inject func(ctx context.Context, attributes map[string]string)
	// Extract returns the context for a message's handler.
	Extract func(ctx context.Context, attributes map[string]string) context.Context
}

func (c Config) withDefaults() Config {
	c.Timeout = cmp.Or(c.Timeout, 10*time.Second)
	if c.HTTPClient == nil && c.Serverless {
		c.HTTPClient = newServerlessClient(c)
	}
	if c.HTTPClient == nil {
		client := newHTTPClient(c.TLS, len(c.endpoints()) > 1)
		if c.DialContext != nil {
			client.connect = c.DialContext
		}
		c.HTTPClient = client
	}
	return c
}

// endpoints returns the base URLs. There is always at least one.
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
			errs = append(errs, fmt.Errorf("invalid URL %q: expected http://host:port or https://host:port", redactURL(endpoint)))
		}
	}
	if c.APIKey == "" {
		errs = append(errs, errors.New("the APIKey is missing"))
	}
	if strings.ContainsFunc(c.APIKey, func(r rune) bool { return r <= ' ' || r > '~' }) {
		errs = append(errs, errors.New("the APIKey contains whitespace or an invalid character: check that it is a single, complete key"))
	}
	if c.Timeout < 0 || c.AttemptsMax < 0 {
		errs = append(errs, errors.New("the Timeout and AttemptsMax options cannot be negative"))
	}
	if c.Serverless && c.OnStateChange != nil {
		errs = append(errs, errors.New("a Serverless client does not support OnStateChange: call State instead"))
	}
	return errors.Join(errs...)
}

// orZero returns opts, or zero options if opts is nil.
func orZero[T any](opts *T) *T {
	if opts == nil {
		return new(T)
	}
	return opts
}
