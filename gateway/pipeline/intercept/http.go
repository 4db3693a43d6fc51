package intercept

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

	"github.com/flotillakv/flotilla/gateway/outbound/webhook"
	"github.com/flotillakv/flotilla/gateway/pipeline/access"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/traces"
	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
)

// ReadSlack is how much longer than a call's deadline its body may take to arrive. If both expired together,
// HTTP/1.1 would report the timeout as a client that disconnected.
const ReadSlack = time.Second

// HTTPConfig holds the settings that all HTTP ports for tenants share. Only Log is required.
type HTTPConfig struct {
	TLS     *tls.Config
	Proxies Proxies
	Access  *access.Log
	Unread  *unread.Answers
	// ErrorLog receives errors such as failed TLS handshakes. By default they go to Log at debug level.
	ErrorLog *stdlog.Logger
	Log      *slog.Logger
}

// NewHTTPServer returns a server that finds the client's address, writes the access log and limits unread
// responses. Its listener must be a meter.Listener.
func NewHTTPServer(cfg HTTPConfig, handler http.Handler) *http.Server {
	handler = DrainConnections(meter.ConnectionFrom, handler)
	return &http.Server{
		TLSConfig:         cfg.TLS,
		ReadHeaderTimeout: 10 * time.Second,
		WriteTimeout:      TimeoutMax + StallDefault, // streams and long waits remove this with HaveRead
		IdleTimeout:       3 * time.Minute,
		MaxHeaderBytes:    64 << 10,
		ConnContext:       meter.ConnContext,
		ErrorLog:          cmp.Or(cfg.ErrorLog, slog.NewLogLogger(cfg.Log.Handler(), slog.LevelDebug)),
		Handler:           meter.Calls(cfg.Proxies.Handler(cfg.Access.Handler(KeepResponse(cfg.Unread, webhook.RejectDeliveries(handler))))),
	}
}

// Serve serves on listener, with TLS if the server is configured for it. It returns nil after a shutdown.
func Serve(server *http.Server, listener net.Listener) (err error) {
	if server.TLSConfig != nil {
		err = server.ServeTLS(listener, "", "")
	} else {
		err = server.Serve(listener)
	}
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return fmt.Errorf("serve on %s: %w", listener.Addr(), err)
}

// Shutdown calls Stop and waits for the server's remaining calls. When ctx is done, it closes their connections.
func (m *Middleware) Shutdown(ctx context.Context, server *http.Server) error {
	m.Stop()
	if err := server.Shutdown(ctx); err != nil {
		return errors.Join(fmt.Errorf("wait for running calls: %w", err), server.Close())
	}
	return nil
}

// NotStored forbids caching unless next allows it. All tenants use the same URLs, so a browser could otherwise show
// one tenant's response to the next user who signs in.
func NotStored(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cache-Control", "no-store")
		next.ServeHTTP(w, r)
	})
}

// HTTPCall is a Call of a protocol that writes its own HTTP responses. The protocol must write through the HTTPCall,
// which adds the cost headers.
type HTTPCall struct {
	Call
	http.ResponseWriter
	status  int // 0 until the headers are written
	request *http.Request
	route   func(escapedPath string) string
}

// RunHTTP is Run for an HTTPCall. route maps a path to its pattern, because spans must not contain keys or names.
func (m *Middleware) RunHTTP(w http.ResponseWriter, r *http.Request, c *HTTPCall, p Protocol, route func(escapedPath string) string) {
	c.ResponseWriter, c.ResponseHeader, c.Peer = w, w.Header(), r.RemoteAddr
	c.TraceParent, c.http, c.request, c.route = r.Header.Get(traces.ParentHeader), c, r, route
	m.Run(r.Context(), &c.Call, p)
}

// WriteHeader implements http.ResponseWriter.
func (c *HTTPCall) WriteHeader(status int) {
	if c.status = status; !c.Stream {
		c.setCost(c.Header())
	}
	c.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (c *HTTPCall) Write(body []byte) (int, error) {
	if c.status == 0 {
		c.WriteHeader(http.StatusOK)
	}
	return c.ResponseWriter.Write(body)
}

// Unwrap supports http.ResponseController.
func (c *HTTPCall) Unwrap() http.ResponseWriter { return c.ResponseWriter }
