package sqs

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

	"github.com/flotillakv/flotilla/gateway/access"
	"github.com/flotillakv/flotilla/gateway/intercept"
	"github.com/flotillakv/flotilla/gateway/meter"
	"github.com/flotillakv/flotilla/gateway/route"
	"github.com/flotillakv/flotilla/gateway/unread"
)

const (
	// RegionDefault is the region that clients sign for, unless the operator names another.
	RegionDefault = "us-east-1"
	// timeout is how long a call may take, besides the longest wait for messages.
	timeout = 10 * time.Second
	// transferMax is how long sending a request, or taking an answer, may take.
	transferMax = 30 * time.Second
)

// Config is how the protocol is served.
type Config struct {
	// Region is what signatures have to name, and ARNs do.
	Region string
	// ClusterID keeps the ids of messages apart from those of other clusters.
	ClusterID string
	// TLS encrypts the port if it is set.
	TLS *tls.Config
	// ErrorLog receives the HTTP server's errors, such as failed TLS handshakes. By default they are logged at debug level.
	ErrorLog *stdlog.Logger
	// ConnState is the HTTP server's hook of that name, and may be nil.
	ConnState func(net.Conn, http.ConnState)
	// Proxies are believed in where a request came from.
	Proxies intercept.Proxies
	// Access logs the calls; nil does not.
	Access *access.Log
	// Unread bounds the answers that were not taken, and the callers who wait.
	Unread *unread.Answers
}

// A Server serves the protocol on one port.
type Server struct {
	cfg     Config
	kv      *route.KV
	keys    intercept.PairKeys
	auth    *intercept.Authenticator
	metrics *intercept.Metrics
	log     *slog.Logger
	known   *knownQueues
	// unverified bounds the bodies whose signatures are not checked yet.
	unverified *unread.Answers
	http       *http.Server
	// whenStopping has a function called when the server begins to stop, and stop begins that.
	whenStopping func(func()) (takeBack func() bool)
	stop         context.CancelFunc
}

// New makes the server.
func New(cfg Config, kv *route.KV, keys intercept.PairKeys, auth *intercept.Authenticator, metrics *intercept.Metrics, log *slog.Logger) *Server {
	stopping, stop := context.WithCancel(context.Background()) //nolint:forbidigo // the server outlives every call; Stop ends it
	s := &Server{
		cfg: cfg, kv: kv, keys: keys, auth: auth, metrics: metrics, log: log, known: newKnownQueues(), unverified: unread.New(unverifiedBytesMax),
		whenStopping: func(f func()) func() bool { return context.AfterFunc(stopping, f) }, stop: stop,
	}
	s.http = &http.Server{
		TLSConfig:         cfg.TLS,
		ReadHeaderTimeout: 10 * time.Second,
		ReadTimeout:       transferMax,
		WriteTimeout:      transferMax + waitMax + timeout + transferMax,
		IdleTimeout:       3 * time.Minute,
		MaxHeaderBytes:    64 << 10,
		ConnContext:       meter.ConnContext,
		ConnState:         cfg.ConnState,
		ErrorLog:          cmp.Or(cfg.ErrorLog, slog.NewLogLogger(log.Handler(), slog.LevelDebug)),
		Handler:           meter.Calls(cfg.Proxies.Handler(cfg.Access.Handler(intercept.NotStored(intercept.KeepResponse(cfg.Unread, http.HandlerFunc(s.serveHTTP)))))),
	}
	return s
}

// Serve serves on a listener until Stop.
func (s *Server) Serve(listener net.Listener) error {
	var err error
	if s.cfg.TLS != nil {
		err = s.http.ServeTLS(meter.Listener(listener), "", "")
	} else {
		err = s.http.Serve(meter.Listener(listener))
	}
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return fmt.Errorf("serve SQS's protocol: %w", err)
}

// Stop answers those who wait for messages with none, and lets other calls come to their end for at most as long as ctx lasts.
func (s *Server) Stop(ctx context.Context) {
	s.stop()
	if err := s.http.Shutdown(ctx); err != nil {
		s.log.Warn("calls of SQS's protocol were cut off that were not answered in time", "err", errors.Join(err, s.http.Close()))
	}
}

func (s *Server) serveHTTP(w http.ResponseWriter, r *http.Request) {
	begin := time.Now()
	ctx, id := intercept.WithRequestID(r.Context())
	ctx, cancel := context.WithTimeout(ctx, transferMax+waitMax+timeout)
	defer cancel()
	w.Header().Set("X-Amzn-Requestid", id)
	w.Header().Set(intercept.RequestIDHeader, id)
	c := &call{Server: s, request: r, form: formOf(r), id: id, began: begin}
	code := "ok"
	if err := c.serve(ctx, w); err != nil {
		f := c.faultOf(err)
		code = f.outcome.String()
		if result, ok := c.throttledResult(err); ok {
			c.respondThrottled(ctx, w, result)
		} else {
			c.form.writeFault(w, f, id)
		}
	}
	procedure := "sqs other" // callers may write what they like
	if _, ok := actions[c.action]; ok {
		procedure = "sqs " + c.action
	}
	logged := access.From(ctx)
	logged.Is(procedure, id)
	logged.Ended(code)
	s.metrics.Observe(procedure, code, time.Since(begin))
}

// serve answers a call, unless it returns an error.
func (c *call) serve(ctx context.Context, w http.ResponseWriter) (err error) {
	defer intercept.Recovered(&err)
	signed, err := signatureOf(c.request, c.cfg.Region, time.Now())
	if err != nil {
		return err
	}
	var body []byte
	principal, err := c.auth.Signed(ctx, c.keys, signed.accessKeyID, c.request.RemoteAddr, func(secret string) (err error) {
		body, err = c.readSigned(w, signed, secret) // only for a key that exists
		return err
	})
	if err != nil {
		return err
	}
	c.principal, c.namespace = principal, namespaceOf(principal)
	var malformed error
	c.action, malformed = c.form.read(c.request, body, &c.params) // the response to a connection over the limit depends on the action
	if ctx, err = c.auth.Enter(ctx, principal, c.kv.Meter(), meter.ConnectionFrom(ctx)); err != nil {
		return err
	}
	if malformed != nil {
		return malformed
	}
	result, err := c.run(ctx, &c.params)
	if err != nil {
		return err
	}
	answer, err := c.form.encode(c.action, result, c.id)
	if err != nil {
		return err
	}
	if len(answer) <= intercept.SmallAnswerBytes {
		intercept.AnswerSmall(ctx, len(answer))
	} else if err := intercept.HoldOf(ctx).AtLeast(len(answer)); err != nil {
		return err // what was received comes back when its time is over
	}
	c.form.write(w, http.StatusOK, answer)
	return nil
}
