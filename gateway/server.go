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

	"github.com/flotillakv/flotilla/catalog"
	"github.com/flotillakv/flotilla/gateway/access"
	"github.com/flotillakv/flotilla/gateway/console"
	"github.com/flotillakv/flotilla/gateway/intercept"
	"github.com/flotillakv/flotilla/gateway/internal/connectapi"
	"github.com/flotillakv/flotilla/gateway/meter"
	"github.com/flotillakv/flotilla/gateway/openapi"
	"github.com/flotillakv/flotilla/gateway/rest"
	"github.com/flotillakv/flotilla/gateway/route"
	"github.com/flotillakv/flotilla/gateway/scrape"
	"github.com/flotillakv/flotilla/gateway/traces"
	"github.com/flotillakv/flotilla/gateway/unread"
	"github.com/flotillakv/flotilla/gateway/watching"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/watch"
)

// Config is how the gateway serves. Zero fields take the defaults.
type Config struct {
	// ClusterID is the cluster's UUID, which the tokens that it gives out name.
	ClusterID string
	// RequestBytesMax is the largest request, in bytes; a tenant may have a smaller one of
	// its own. A message in JSON may be a third larger, for the sake of its base64.
	// Default 4 MiB.
	RequestBytesMax int
	// TLS encrypts the port if it is set. Callers with a verified certificate need no
	// credential besides it.
	TLS *tls.Config
	// ErrorLog receives the HTTP server's errors, such as failed TLS handshakes. By default they are logged at debug level.
	ErrorLog *stdlog.Logger
	// WatchProgressInterval is after how long without events a watch that asked
	// for it is told the revision. Default 10 min.
	WatchProgressInterval time.Duration
	// WatchSilenceMax is how long a stream of watches may be silent, before one of them
	// tells the revision. Default watch.SilenceMax.
	WatchSilenceMax time.Duration
	// APIURL is the base URL of another node's API, "" if it is not known: callers are
	// told where the leader of what they ask for is. Nil tells nobody.
	APIURL func(node string) string
	// StallMax is how long a caller may take to take one message of a stream,
	// before the stream is ended. Default 30 s.
	StallMax time.Duration
	// PingAfter is how long an HTTP/2 client may be silent before it gets a ping, and how long it then has to respond. Default 25 s.
	PingAfter time.Duration
	// Ready returns nil when the node serves, which health checks of gRPC are told. By default it does.
	Ready func() error
	// Access logs the calls; nil does not.
	Access *access.Log
	// Tracing makes spans of calls; nil is none.
	Tracing *traces.Tracer
	// Proxies are believed in where a request came from.
	Proxies intercept.Proxies
	// Origins are the sites whose pages may call from a browser.
	Origins intercept.Origins
	// Unread bounds the answers that were not taken, and what callers wait for. Default one of the
	// server's own, of unread.BytesMax.
	Unread *unread.Answers
}

// A Server serves the API.
type Server struct {
	http       *http.Server
	middleware *intercept.Middleware
	watches    watching.Open
}

// New makes the API's server.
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
	s := &Server{middleware: intercept.NewMiddleware(intercept.Config{
		Authenticator: authenticator, Meter: kv.Meter(), Metrics: metrics, Log: log, Tracing: cfg.Tracing,
	})}
	mux := http.NewServeMux()
	console.Mount(mux, console.Tenants)
	openapi.Mount(mux)
	mux.HandleFunc("/", rest.NotFound)
	calls := (&connectapi.API{
		Middleware: s.middleware, Exec: kv, Catalog: cat, Unread: cfg.Unread, Watches: &s.watches,
		ClusterID: cfg.ClusterID, RequestBytesMax: cfg.RequestBytesMax, APIURL: cfg.APIURL, Ready: cfg.Ready,
		StallMax: cfg.StallMax, WatchProgressInterval: cfg.WatchProgressInterval, WatchSilenceMax: cfg.WatchSilenceMax,
	}).Handler(mux)
	plain := rest.NewHandler(s.middleware, kv, scrape.New(kv, cat, time.Now), &s.watches, cfg.StallMax, cfg.WatchSilenceMax)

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
		MaxReceiveBufferPerStream:     2 << 20,
		MaxReadFrameSize:              256 << 10,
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

// ServeHTTP serves on a listener, encrypted if the server has a TLS configuration.
// Its error is never nil; it is http.ErrServerClosed once the server was stopped.
func ServeHTTP(server *http.Server, listener net.Listener) error {
	return cmp.Or(intercept.Serve(server, listener), http.ErrServerClosed)
}

// Stop lets the requests that were begun come to their end, for at most as
// long as ctx lasts. Pipelines take no more operations: their callers get a
// retryable error once those that were taken are answered. Watches end with one
// at once.
func (s *Server) Stop(ctx context.Context) error {
	s.watches.End(shards.ErrStopping)
	return s.middleware.Shutdown(ctx, s.http)
}
