package etcd

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	"github.com/flotillakv/flotilla/gateway/outbound/webhook"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// headerTimeout is how long a caller may take to send a request's headers.
	headerTimeout = 10 * time.Second
	// idleTimeout is how long an idle connection stays open.
	idleTimeout = 3 * time.Minute
	// httpStreamsMax limits the open requests per HTTP/2 connection.
	httpStreamsMax = 1000
	// bodyBytesMax fits the largest request, with base64 values and JSON overhead.
	bodyBytesMax = tenancy.RequestBytesRead/3*4 + recvOverheadBytes
)

// newHTTP returns the server for non-gRPC traffic.
func (s *Server) newHTTP(life context.Context) *http.Server {
	mux := http.NewServeMux()
	procedures, err := s.newJSON(life)
	if err != nil {
		s.log.Error("failed to set up the etcd JSON API", "err", err)
	}
	s.handleHealth(mux)
	mux.HandleFunc("GET /version", serveVersion)
	mux.HandleFunc("GET "+metricsPath, s.serveMetrics)
	mux.Handle("/v3/", webhook.RejectDeliveries(intercept.NotStored(s.limitInFlight(procedures))))
	other := s.cfg.Origins.Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { s.bound(mux, w, r) }))
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	protocols.SetHTTP2(true)
	return &http.Server{
		Protocols: protocols, ReadHeaderTimeout: headerTimeout, IdleTimeout: idleTimeout, MaxHeaderBytes: headerBytesMax,
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams: httpStreamsMax, MaxReceiveBufferPerConnection: windowBytes, MaxReceiveBufferPerStream: windowBytes,
			MaxReadFrameSize: 32 << 10, // each connection keeps a buffer for its largest frame
			SendPingTimeout:  pingAfter, PingTimeout: pingTimeout,
		},
		ErrorLog:    slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
		ConnContext: withPeer,
		Handler: intercept.DrainConnections(connectionOf, s.logHTTP(func(w http.ResponseWriter, r *http.Request) {
			connection := connectionOf(r.Context())
			connection.Begin()
			defer connection.End()
			if isGRPC(r) {
				s.grpcInHTTP.ServeHTTP(w, pace(r))
				return
			}
			if rest, ok := strings.CutPrefix(r.URL.Path, "/v3beta/"); ok { // clients that date from etcd 3.3
				r.URL.Path = "/v3/" + rest
			}
			other.ServeHTTP(w, r)
		})),
	}
}

// logHTTP adds a handler's requests to the access log, except for gRPC requests, which the gRPC server logs.
func (s *Server) logHTTP(serve http.HandlerFunc) http.Handler {
	logged := s.cfg.Access.Handler(serve)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if isGRPC(r) {
			serve(w, r)
			return
		}
		logged.ServeHTTP(w, r)
	})
}

func isGRPC(r *http.Request) bool {
	return r.ProtoMajor == 2 && strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc")
}

// withPeer stores the peer in the context, as grpc does. It also stores the connection, which gRPC requests
// cannot reach through their peer.
func withPeer(ctx context.Context, c net.Conn) context.Context {
	p := &peer.Peer{Addr: c.RemoteAddr(), LocalAddr: c.LocalAddr()}
	if secured, ok := c.(*tls.Conn); ok {
		p.AuthInfo = credentials.TLSInfo{State: secured.ConnectionState()}
	}
	return context.WithValue(peer.NewContext(ctx, p), connectionKey{}, meter.ConnectionOf(p.Addr))
}

// bound limits the size of the request body, its read time unless it is streamed, and the time to read the
// response.
func (s *Server) bound(next http.Handler, w http.ResponseWriter, r *http.Request) {
	ctx, leave := context.WithCancel(context.WithValue(intercept.WithResponse(r.Context(), w), requestKey{}, r))
	defer leave()
	r = r.WithContext(ctx)
	if !asksInBody(r.URL.Path) {
		_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(intercept.TimeoutMax + intercept.ReadSlack)) // deadlines are optional
	}
	r.Body = &body{ctx: ctx, first: !asksInBody(r.URL.Path), LimitedReader: &io.LimitedReader{R: r.Body, N: bodyBytesMax + 1}, Closer: r.Body}
	taken := &takenWriter{ResponseWriter: w, limit: s.cfg.StallMax, ctx: ctx, leave: leave}
	defer taken.close()
	next.ServeHTTP(taken, r)
}

// asksInBody reports whether a path streams requests during the response.
func asksInBody(path string) bool { return path == "/v3/watch" || path == "/v3/lease/keepalive" }

// body is a request body with a size limit.
type body struct {
	ctx context.Context //nolint:containedctx // that of the request
	// first is set if the body is read before the response starts. Otherwise, its reader may outlive the request.
	first bool
	*io.LimitedReader
	io.Closer
}

// errBodyTooLarge has the text of rpctypes.ErrGRPCRequestTooLarge.
var errBodyTooLarge = errors.New("etcdserver: request is too large")

// Read implements io.Reader.
func (b *body) Read(p []byte) (int, error) {
	n, err := b.LimitedReader.Read(p)
	if b.N <= 0 {
		return 0, errBodyTooLarge
	}
	if err != nil && b.first {
		intercept.HaveRead(b.ctx)
	}
	return n, err //nolint:wrapcheck // readers compare with io.EOF
}

// writeBytesMax is how much of a response a client must read at a time.
const writeBytesMax = 64 << 10

// takenWriter aborts a response that the client does not read. It returns no error, because the JSON
// gateway would log it. The request is canceled through its context.
type takenWriter struct {
	http.ResponseWriter
	ctx   context.Context //nolint:containedctx // that of the request
	leave context.CancelFunc
	limit time.Duration
	stall *intercept.Stall
}

// Write implements http.ResponseWriter.
func (w *takenWriter) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0 && w.ctx.Err() == nil; {
		part := rest[:min(len(rest), writeBytesMax)]
		rest = rest[len(part):]
		w.send(func() error {
			_, err := w.ResponseWriter.Write(part)
			return err //nolint:wrapcheck // never shown
		})
	}
	return len(p), nil
}

// FlushError is called by http.ResponseController.
func (w *takenWriter) FlushError() error {
	if w.ctx.Err() == nil {
		w.send(http.NewResponseController(w.ResponseWriter).Flush)
	}
	return nil
}

func (w *takenWriter) send(send func() error) {
	if w.stall == nil { // created lazily, because the request may still be read until the first write
		w.stall = intercept.NewStall(w.ctx, w.limit)
	}
	if err := w.stall.Send(send); err != nil {
		w.leave()
	}
}

func (w *takenWriter) close() {
	if w.stall != nil {
		w.stall.Close()
	}
}

// connectionKey and requestKey are the context keys for an HTTP call's *meter.Connection and *http.Request.
type (
	connectionKey struct{}
	requestKey    struct{}
)

// namesThisMachine reports whether the request's host is an IP address or localhost. Any other name could
// be used for DNS rebinding.
func namesThisMachine(r *http.Request) bool {
	host := r.Host
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	_, err := netip.ParseAddr(strings.Trim(host, "[]"))
	return err == nil || strings.EqualFold(host, "localhost")
}
