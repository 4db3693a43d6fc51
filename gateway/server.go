package gateway

import (
	"cmp"
	"context"
	"crypto/tls"
	stdlog "log"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/flotillakv/flotilla/gateway/pipeline/access"
	"github.com/flotillakv/flotilla/gateway/pipeline/inflight"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/gateway/pipeline/traces"
	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	"github.com/flotillakv/flotilla/gateway/pipeline/watching"
	"github.com/flotillakv/flotilla/gateway/protocols/connectapi"
	"github.com/flotillakv/flotilla/gateway/protocols/openapi"
	"github.com/flotillakv/flotilla/gateway/protocols/rest"
	"github.com/flotillakv/flotilla/gateway/services/console"
	"github.com/flotillakv/flotilla/gateway/services/push"
	"github.com/flotillakv/flotilla/gateway/services/scrape"
	"github.com/flotillakv/flotilla/gateway/services/sso"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/watch"
)

// Config configures the gateway. Zero fields use the defaults.
type Config struct {
	// ClusterID is the cluster's UUID, which appears in the tokens that it issues.
	ClusterID string
	// Region is the node's region, or "". Clients spread among the nodes of one region.
	Region string
	// RequestBytesMax is the maximum request size. A tenant's limit may be lower. JSON requests may be a third
	// larger, to allow for base64. Default 4 MiB.
	RequestBytesMax int
	// TLS encrypts the port if it is set. A verified client certificate counts as a credential.
	TLS *tls.Config
	// ErrorLog receives the HTTP server's errors, such as failed TLS handshakes. By default they are logged at debug level.
	ErrorLog *stdlog.Logger
	// WatchProgressInterval is how often an idle watch gets the progress notifications that it requested. Default 10
	// min.
	WatchProgressInterval time.Duration
	// WatchSilenceMax is how long a watch stream may be idle before it gets a progress notification. Default
	// watch.SilenceMax.
	WatchSilenceMax time.Duration
	// APIURL returns another node's base URL, or "" if it is unknown. Clients use it to find a namespace's leader. If
	// it is nil, they get no leader hints.
	APIURL func(node string) string
	// StallMax is how long a client may leave a message unread before its stream is closed. Default 30 s.
	StallMax time.Duration
	// PingAfter is how long an HTTP/2 client may be silent before it gets a ping, and how long it then has to respond. Default 25 s.
	PingAfter time.Duration
	// Ready returns nil while the node is ready, for gRPC health checks. By default the node is always ready.
	Ready func() error
	// Access is the access log. It may be nil.
	Access *access.Log
	// Tracing creates a span for each sampled call. It may be nil.
	Tracing *traces.Tracer
	// Proxies are trusted to report the client's address.
	Proxies intercept.Proxies
	// Origins are the sites that may make cross-origin requests.
	Origins intercept.Origins
	// Unread limits the memory of unread responses and pending waits. By default the server has its own buffer of
	// unread.BytesMax.
	Unread *unread.Answers
	// InFlight limits the memory of calls in progress. It may be nil.
	InFlight *inflight.Limiter
	// Pusher serves push targets. By default, targets can be managed and tested, but no messages are delivered.
	Pusher *push.Sender
	// SSO serves single sign-on. It may be nil.
	SSO *sso.Service
}

// A Server serves the API.
type Server struct {
	http       *http.Server
	middleware *intercept.Middleware
	watches    watching.Open
}

// New returns the API server.
func New(
	cfg Config, kv *route.Executor, cat *catalog.Catalog, authenticator *intercept.Authenticator, metrics *intercept.Metrics, log *slog.Logger,
) *Server {
	cfg.RequestBytesMax = cmp.Or(cfg.RequestBytesMax, 4<<20)
	cfg.StallMax = cmp.Or(cfg.StallMax, intercept.StallDefault)
	cfg.PingAfter = cmp.Or(cfg.PingAfter, 25*time.Second)
	cfg.WatchSilenceMax = cmp.Or(cfg.WatchSilenceMax, watch.SilenceMax)
	if cfg.Unread == nil {
		cfg.Unread = unread.New(unread.BytesMax)
	}
	if cfg.Ready == nil {
		cfg.Ready = func() error { return nil }
	}
	if cfg.Pusher == nil {
		cfg.Pusher = push.NewSender(push.Config{ClusterID: cfg.ClusterID, Exec: kv, Catalog: cat, Log: log})
	}
	s := &Server{middleware: intercept.NewMiddleware(intercept.Config{
		Authenticator: authenticator, Meter: kv.Meter(), Top: kv.Top(), Metrics: metrics, Log: log, Tracing: cfg.Tracing, InFlight: cfg.InFlight,
	})}
	mux := http.NewServeMux()
	console.Mount(mux, console.Tenants)
	openapi.Mount(mux)
	mux.HandleFunc("/", rest.NotFound)
	scraper := scrape.New(kv, cat, time.Now)
	scraper.ClusterID = cfg.ClusterID
	calls := (&connectapi.API{
		Middleware: s.middleware, Exec: kv, Catalog: cat, Unread: cfg.Unread, Watches: &s.watches, Push: push.NewService(cfg.Pusher), SSO: cfg.SSO,
		Triggers: push.NewTriggerService(cfg.Pusher), Region: cfg.Region,
		ClusterID: cfg.ClusterID, RequestBytesMax: cfg.RequestBytesMax, APIURL: cfg.APIURL, Ready: cfg.Ready, Quota: scraper.QuotaService(cfg.Pusher),
		StallMax: cfg.StallMax, WatchProgressInterval: cfg.WatchProgressInterval, WatchSilenceMax: cfg.WatchSilenceMax,
	}).Handler(mux)
	plain := rest.NewHandler(s.middleware, kv, scraper, &s.watches, cfg.StallMax, cfg.WatchSilenceMax)

	s.http = intercept.NewHTTPServer(intercept.HTTPConfig{
		TLS: cfg.TLS, Proxies: cfg.Proxies, Access: cfg.Access, Unread: cfg.Unread, ErrorLog: cfg.ErrorLog, Log: log,
	}, cfg.Origins.Handler(intercept.NotStored(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if rest.Serves(r.URL.Path) {
			plain.ServeHTTP(w, r)
			return
		}
		calls.ServeHTTP(w, r)
	}))))
	s.http.Protocols = new(http.Protocols)
	s.http.Protocols.SetHTTP1(true)
	s.http.Protocols.SetUnencryptedHTTP2(true)
	s.http.Protocols.SetHTTP2(true)
	s.http.HTTP2 = &http.HTTP2Config{
		MaxConcurrentStreams:          1000,
		MaxReceiveBufferPerConnection: 4 << 20,
		MaxReceiveBufferPerStream:     connectapi.StreamWindowBytes,
		MaxReadFrameSize:              32 << 10, // each connection keeps a buffer for its largest frame
		// A frozen client with an open stream is never idle. It is recognized by not responding to a ping.
		SendPingTimeout: cfg.PingAfter,
		PingTimeout:     cfg.PingAfter,
	}
	return s
}

// Serve serves on a listener until Stop.
func (s *Server) Serve(listener net.Listener) error {
	return intercept.Serve(s.http, meter.Listener(listener))
}

// Stop waits for running requests until ctx is done. Pipelines finish the operations that they have accepted, and
// then fail with a retryable error. Watches fail with that error immediately.
func (s *Server) Stop(ctx context.Context) error {
	s.watches.End(shards.ErrStopping)
	return s.middleware.Shutdown(ctx, s.http)
}
