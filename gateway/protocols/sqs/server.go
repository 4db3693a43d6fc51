package sqs

import (
	"cmp"
	"context"
	"crypto/tls"
	stdlog "log"
	"log/slog"
	"net"
	"net/http"
	"time"

	"connectrpc.com/connect"
	"go.opentelemetry.io/otel/trace"

	"github.com/flotillakv/flotilla/gateway/pipeline/access"
	"github.com/flotillakv/flotilla/gateway/pipeline/inflight"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/gateway/pipeline/traces"
	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// RegionDefault is the default region in ARNs.
	RegionDefault = "us-east-1"
	// transferMax is the timeout for reading a request.
	transferMax = 30 * time.Second
)

// Config configures the SQS server.
type Config struct {
	// Region is the AWS region in ARNs. Requests may be signed for any region.
	Region string
	// EncryptedVolumes means that the operator encrypts the volumes of all nodes, so that queues may report encryption.
	EncryptedVolumes bool
	// ClusterID makes message IDs unique across clusters.
	ClusterID string
	// TLS encrypts the port if it is set.
	TLS *tls.Config
	// ErrorLog receives the HTTP server's errors, such as failed TLS handshakes. By default they are logged at debug level.
	ErrorLog *stdlog.Logger
	// ConnState is passed on as http.Server.ConnState. It may be nil.
	ConnState func(net.Conn, http.ConnState)
	// Proxies are trusted to report the client's address.
	Proxies intercept.Proxies
	// Access is the access log. It may be nil.
	Access *access.Log
	// Unread limits the memory of unread responses and long polls.
	Unread *unread.Answers
	// InFlight limits the memory of calls in progress. It may be nil.
	InFlight *inflight.Limiter
	// UnverifiedBytesMax limits the memory of large bodies whose signatures are not verified yet. The default is UnverifiedBytesDefault.
	UnverifiedBytesMax int
	// Tracing creates a span for each sampled call. It may be nil.
	Tracing *traces.Tracer
}

// A Server serves the SQS API on one port.
type Server struct {
	cfg        Config
	exec       *route.Executor
	keys       intercept.PairKeys
	middleware *intercept.Middleware
	known      *knownQueues
	lookups    *lookupAllowances
	// unverified limits the memory of bodies whose signatures are not yet verified.
	unverified *unread.Answers
	http       *http.Server
}

// New returns a Server.
func New(cfg Config, kv *route.Executor, keys intercept.PairKeys, auth *intercept.Authenticator, metrics *intercept.Metrics, log *slog.Logger) *Server {
	s := &Server{
		cfg: cfg, exec: kv, keys: keys, known: newKnownQueues(), unverified: unread.New(cmp.Or(cfg.UnverifiedBytesMax, UnverifiedBytesDefault)),
		lookups:    newLookupAllowances(),
		middleware: intercept.NewMiddleware(intercept.Config{Authenticator: auth, Meter: kv.Meter(), Top: kv.Top(), Metrics: metrics, Log: log, Tracing: cfg.Tracing, InFlight: cfg.InFlight}),
	}
	s.http = intercept.NewHTTPServer(intercept.HTTPConfig{
		TLS: cfg.TLS, Proxies: cfg.Proxies, Access: cfg.Access, Unread: cfg.Unread, ErrorLog: cfg.ErrorLog, Log: log,
	}, intercept.NotStored(http.HandlerFunc(s.serveHTTP)))
	s.http.ReadTimeout, s.http.ConnState = transferMax, cfg.ConnState
	return s
}

// Serve serves on a listener until Stop.
func (s *Server) Serve(listener net.Listener) error {
	return intercept.Serve(s.http, meter.Listener(listener))
}

// Stop ends long polls with an empty response, and waits for other calls until ctx is done.
func (s *Server) Stop(ctx context.Context) {
	if err := s.middleware.Shutdown(ctx, s.http); err != nil {
		s.middleware.Log.Warn("canceled SQS calls that did not finish before the shutdown", "err", err)
	}
}

func (s *Server) serveHTTP(w http.ResponseWriter, r *http.Request) {
	c := &call{Server: s, request: r, form: declaredForm(r), began: time.Now()}
	c.Procedure, c.Timeout = "sqs other", transferMax+waitMax+retry.TimeoutDefault
	s.middleware.RunHTTP(w, r, &c.HTTPCall, c, func(string) string { return "" })
}

// Authenticate implements intercept.Protocol. The signature covers the body, so this also reads and decodes the request.
func (c *call) Authenticate(ctx context.Context) (*tenancy.Principal, error) {
	c.Header().Set("X-Amzn-Requestid", c.ID())
	signed, err := signatureOf(c.request, time.Now())
	if err != nil {
		return nil, err
	}
	var body []byte
	c.principal, err = c.middleware.Authenticator.Signed(ctx, c.keys, signed.accessKeyID, c.Peer, func(secret string) (err error) {
		if body != nil { // the key may have been issued by a restored cluster, with another secret
			return signed.verify(c.request, body, secret)
		}
		body, err = c.readSigned(c.ResponseWriter, signed, secret) // the body is read only if the key exists
		return err
	})
	if err != nil {
		return nil, err
	}
	c.namespace, c.RequestBytes, c.form = namespaceOf(c.principal), len(body), formOf(c.request, body)
	if c.action, c.malformed = c.form.read(c.request, body, &c.params); actions[c.action] != nil {
		c.Procedure = "sqs " + c.action
		trace.SpanFromContext(ctx).SetName(c.Procedure)
	}
	return c.principal, nil
}

// Handle implements intercept.Protocol.
func (c *call) Handle(ctx context.Context) error {
	if c.malformed != nil {
		return c.malformed
	}
	if err := intercept.InFlight(ctx).TryReserve(c.RequestBytes); err != nil {
		return err
	}
	result, err := c.run(ctx, &c.params)
	if err != nil {
		return err
	}
	response, err := c.form.encode(c.action, result, c.ID())
	if err != nil {
		return err
	}
	if err := intercept.ReserveResponse(ctx, len(response)); err != nil {
		return err // any messages that this call received are redelivered after their visibility timeout
	}
	c.form.write(c, http.StatusOK, response)
	return nil
}

// Fail implements intercept.Protocol.
func (c *call) Fail(ctx context.Context, err error) (connect.Code, bool) {
	f := c.faultOf(err) // faultOf also logs internal errors
	switch {
	case c.isThrottledPoll(err):
		c.respondThrottled(ctx)
	case f.status == http.StatusServiceUnavailable && c.isCachedLookup():
		c.writeSubstitute(urlResult{c.urlOf(c.params.QueueName)})
	default:
		c.form.writeFault(c, f, c.ID())
	}
	return f.outcome, false
}
