package gateway

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	stdlog "log"
	"log/slog"
	"net"
	"net/http"
	"time"

	"connectrpc.com/connect"

	"github.com/flotillakv/flotilla/catalog"
	"github.com/flotillakv/flotilla/gateway/access"
	"github.com/flotillakv/flotilla/gateway/admin"
	"github.com/flotillakv/flotilla/gateway/console"
	"github.com/flotillakv/flotilla/gateway/intercept"
	"github.com/flotillakv/flotilla/gateway/meter"
	"github.com/flotillakv/flotilla/gateway/openapi"
	"github.com/flotillakv/flotilla/gateway/rest"
	"github.com/flotillakv/flotilla/gateway/route"
	"github.com/flotillakv/flotilla/gateway/scrape"
	"github.com/flotillakv/flotilla/gateway/traces"
	"github.com/flotillakv/flotilla/gateway/unread"
	"github.com/flotillakv/flotilla/gateway/watching"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/watch"
)

// jsonBytesMax is how much of the largest message may be the names, quotes and brackets of
// JSON.
const jsonBytesMax = 64 << 10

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
	http    *http.Server
	log     *slog.Logger
	stop    context.CancelFunc // begins to stop
	watches watching.Open
}

// New makes the API's server.
func New(
	cfg Config, kv *route.KV, cat *catalog.Catalog, authenticator *intercept.Authenticator, metrics *intercept.Metrics, log *slog.Logger,
) *Server {
	cfg.RequestBytesMax = cmp.Or(cfg.RequestBytesMax, 4<<20)
	cfg.StallMax = cmp.Or(cfg.StallMax, 30*time.Second)
	cfg.PingAfter = cmp.Or(cfg.PingAfter, 25*time.Second)
	cfg.WatchSilenceMax = cmp.Or(cfg.WatchSilenceMax, watch.SilenceMax)
	if cfg.Unread == nil {
		cfg.Unread = unread.New(unread.BytesMax)
	}
	stopping, stop := context.WithCancel(context.Background()) //nolint:forbidigo // the server outlives every call; Stop ends it
	s := &Server{log: log, stop: stop}
	waits := patient{auth: authenticator, whenStopping: func(f func()) func() bool { return context.AfterFunc(stopping, f) }}
	streams := &waitingStreams{}
	options := connect.WithHandlerOptions(
		connect.WithInterceptors(traceCalls(cfg.Tracing)...),
		connect.WithInterceptors(connect.UnaryInterceptorFunc(tellCost)), // streams tell none
		intercept.Chain(intercept.Config{Authenticator: authenticator, Meter: kv.Meter(), Metrics: metrics, Log: log}),
		connect.WithInterceptors(connect.UnaryInterceptorFunc(holdAnswers), connect.UnaryInterceptorFunc(waits.intercept)),
		connect.WithReadMaxBytes(cfg.RequestBytesMax/3*4+jsonBytesMax),
		// Most messages are small, and on a busy stream compressing costs more
		// than it saves: answers are compressed only from this size on.
		connect.WithCompressMinBytes(16<<10),
		intercept.StrictJSON(),
	)
	mux := http.NewServeMux()
	mux.Handle(flotillav1connect.NewKVServiceHandler(&kvHandler{
		kv: kv, auth: authenticator, log: log, stopping: stopping.Done(), stallMax: cfg.StallMax, unread: cfg.Unread, apiURL: cfg.APIURL,
	}, options))
	mux.Handle(flotillav1connect.NewLeaseServiceHandler(&leaseHandler{kv: kv, auth: authenticator, stopping: stopping.Done(), stallMax: cfg.StallMax}, options))
	serveRequests(mux, kv, options)
	observers := &observers{kv: kv, patient: waits, streams: streams, stallMax: cfg.StallMax}
	mux.Handle(flotillav1connect.NewElectionServiceHandler(observers, options))
	mux.Handle(flotillav1connect.NewRegistryServiceHandler(observers, options))
	mux.Handle(flotillav1connect.NewConfigServiceHandler(observers, options))
	mux.Handle(flotillav1connect.NewWorkGroupServiceHandler(observers, options))
	mux.Handle(flotillav1connect.NewWaitServiceHandler(&waitHandler{
		kv: kv, auth: authenticator, log: log, streams: streams, stopping: stopping.Done(), stallMax: cfg.StallMax, unread: cfg.Unread,
	}, options))
	mux.Handle(flotillav1connect.NewWatchServiceHandler(&watchHandler{
		kv: kv, auth: authenticator, log: log, open: &s.watches,
		progress: cfg.WatchProgressInterval, silenceMax: cfg.WatchSilenceMax, stallMax: cfg.StallMax,
	}, options))
	mux.Handle(flotillav1connect.NewAuthServiceHandler(&authHandler{catalog: cat, kv: kv, clusterID: cfg.ClusterID, now: time.Now}, options))
	mux.Handle(jwksPath, newJWKS(cat, time.Now, log))
	mux.Handle(admin.TenantHandler(kv, cat, authenticator, options))
	if cfg.Ready == nil {
		cfg.Ready = func() error { return nil }
	}
	mux.Handle(healthHandler(newChecker(cfg.Ready, "flotilla.v1")))
	console.Mount(mux, console.Tenants)
	openapi.Mount(mux)
	mux.HandleFunc("/", rest.NotFound)
	calls := limitBodyTime(intercept.KeepCertificate(checkCallQuery(tellRefusals(mux, log))), intercept.TimeoutMax+intercept.ReadSlack, log)
	plain := tracePlain(rest.New(kv, scrape.New(kv, cat, time.Now), authenticator, metrics, log, &s.watches, cfg.StallMax, cfg.WatchSilenceMax), cfg.Tracing)

	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	protocols.SetUnencryptedHTTP2(true)
	protocols.SetHTTP2(true)
	s.http = &http.Server{
		TLSConfig:         cfg.TLS,
		Protocols:         protocols,
		ReadHeaderTimeout: 10 * time.Second,
		// Streams, and calls whose callers wait, have more: see intercept.HaveRead.
		WriteTimeout:   intercept.TimeoutMax + takenWithin,
		IdleTimeout:    3 * time.Minute,
		MaxHeaderBytes: 64 << 10,
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams:          1000,
			MaxReceiveBufferPerConnection: 4 << 20,
			MaxReceiveBufferPerStream:     2 << 20,
			MaxReadFrameSize:              256 << 10,
			// A frozen client with an open stream is never idle. It is recognized by not responding to a ping.
			SendPingTimeout: cfg.PingAfter,
			PingTimeout:     cfg.PingAfter,
		},
		ConnContext: meter.ConnContext,
		ErrorLog:    cmp.Or(cfg.ErrorLog, slog.NewLogLogger(log.Handler(), slog.LevelDebug)),
		Handler: meter.Calls(cfg.Proxies.Handler(cfg.Access.Handler(cfg.Origins.Handler(intercept.NotStored(intercept.KeepResponse(cfg.Unread, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if rest.Serves(r.URL.Path) {
				plain.ServeHTTP(w, r)
				return
			}
			calls.ServeHTTP(w, r)
		}))))))),
	}
	return s
}

// Serve serves on a listener until Stop.
func (s *Server) Serve(listener net.Listener) error {
	if err := ServeHTTP(s.http, meter.Listener(listener)); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve the API: %w", err)
	}
	return nil
}

// ServeHTTP serves on a listener, encrypted if the server has a TLS configuration.
// Its error is never nil; it is http.ErrServerClosed once the server was stopped.
func ServeHTTP(server *http.Server, listener net.Listener) error {
	if server.TLSConfig != nil {
		return server.ServeTLS(listener, "", "")
	}
	return server.Serve(listener)
}

// Stop lets the requests that were begun come to their end, for at most as
// long as ctx lasts. Pipelines take no more operations: their callers get a
// retryable error once those that were taken are answered. Watches end with one
// at once.
func (s *Server) Stop(ctx context.Context) error {
	s.stop()
	s.watches.End(shards.ErrStopping)
	if err := s.http.Shutdown(ctx); err != nil {
		return errors.Join(fmt.Errorf("stop serving the API: %w", err), s.http.Close())
	}
	return nil
}
