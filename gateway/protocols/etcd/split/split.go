// Package split serves gRPC and other HTTP traffic on one port. It inspects only the start of each connection, so
// gRPC keeps its own transport, which is faster than net/http.
//
//	start    protocol                                      server
//	PRI      HTTP/2 without TLS                            gRPC
//	other    HTTP/1.1                                      HTTP
//	TLS      offers only h2, as gRPC clients do            gRPC
//	TLS      offers anything else: browsers, curl, probes  HTTP
//
// The HTTP server therefore also gets the few gRPC clients that offer HTTP/1.1.
package split

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/credentials"
)

// prefaceBytes is the number of bytes to peek at: "PRI" starts HTTP/2, but no HTTP/1.1 method.
const (
	preface      = "PRI"
	prefaceBytes = len(preface)
)

// A Splitter acts as a gRPC server's transport credentials, so grpc calls it for each new connection, on a
// separate goroutine and within ConnectionTimeout.
type Splitter struct {
	tls    *tls.Config
	others *others
	failed *func(client, reason string) // a pointer keeps Splitter comparable
	// life is canceled at shutdown, which drops clients that have not finished their handshakes.
	life context.Context //nolint:containedctx // that of the server
}

// New returns a Splitter, which terminates TLS if config is set. life is canceled at shutdown.
func New(life context.Context, config *tls.Config) *Splitter {
	s := &Splitter{life: life, others: &others{conns: make(chan net.Conn), closed: make(chan struct{})}}
	if config != nil {
		s.tls = watchOffers(config)
	}
	return s
}

// OnHandshakeError sets a function to call for each failed TLS handshake. Call it before serving.
func (s *Splitter) OnHandshakeError(failed func(client, reason string)) { s.failed = &failed }

// watchOffers returns a TLS configuration for both protocols, which records on each connection whether the client offers HTTP/1.1.
func watchOffers(config *tls.Config) *tls.Config {
	watched, inner := config.Clone(), config.GetConfigForClient
	watched.NextProtos = []string{"h2", "http/1.1"}
	watched.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if c, ok := hello.Conn.(*begun); ok {
			c.grpc = !slices.Contains(hello.SupportedProtos, "http/1.1")
		}
		if inner == nil {
			return nil, nil //nolint:nilnil // tls then uses its existing configuration
		}
		chosen, err := inner(hello)
		if chosen != nil {
			chosen = chosen.Clone()
			chosen.NextProtos = watched.NextProtos
		}
		return chosen, err
	}
	return watched
}

// Listener wraps the gRPC server's listener.
func (s *Splitter) Listener(l net.Listener) net.Listener {
	s.others.address = l.Addr()
	return listener{l}
}

// Others returns the non-gRPC connections, for one HTTP server whose TLS configuration must be nil.
func (s *Splitter) Others() net.Listener { return s.others }

// ServerHandshake implements credentials.TransportCredentials.
func (s *Splitter) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	a, ok := raw.(*accepted)
	if !ok {
		return nil, nil, errors.New("a connection does not come from the splitter's listener")
	}
	// grpc's Stop waits for the HTTP/2 handshake, which continues after this method returns.
	a.release = context.AfterFunc(s.life, func() { _ = a.Close() })
	c := &begun{Conn: a.Conn}
	if s.tls != nil {
		return s.decrypt(a, c)
	}
	n, err := io.ReadAtLeast(c.Conn, c.first[:], prefaceBytes)
	if err != nil {
		return nil, nil, io.EOF // grpc expects this for silent probes
	}
	c.rest = c.first[:n]
	if string(c.rest[:prefaceBytes]) == preface {
		return c, nil, nil
	}
	return nil, nil, s.handOver(a, c)
}

func (s *Splitter) decrypt(a *accepted, c *begun) (net.Conn, credentials.AuthInfo, error) {
	secured := tls.Server(c, s.tls)
	if err := secured.HandshakeContext(s.life); err != nil {
		rejectPlaintext(err)
		if s.failed != nil && s.life.Err() == nil {
			(*s.failed)(c.RemoteAddr().String(), err.Error())
		}
		return nil, nil, err //nolint:wrapcheck // grpc adds context
	}
	state := secured.ConnectionState()
	if c.grpc && state.NegotiatedProtocol == "h2" {
		return secured, credentials.TLSInfo{
			State: state, SecurityLevel: credentials.PrivacyAndIntegrity,
		}, nil
	}
	return nil, nil, s.handOver(a, secured)
}

// rejectPlaintext responds to an HTTP client without TLS, as net/http does.
func rejectPlaintext(err error) {
	var plain tls.RecordHeaderError
	if !errors.As(err, &plain) || plain.Conn == nil {
		return
	}
	switch string(plain.RecordHeader[:]) {
	case "GET /", "HEAD ", "POST ", "PUT /", "OPTIO":
		_, _ = io.WriteString(plain.Conn, "HTTP/1.0 400 Bad Request\r\n\r\nthis port requires TLS: use https://\n") // it is closed in any case
	}
}

// handOver passes a connection to the HTTP server. Its error informs grpc.
func (s *Splitter) handOver(a *accepted, c net.Conn) error {
	a.gone = true
	a.release()
	_ = c.SetDeadline(time.Time{}) // the HTTP server sets its own deadlines, and an error means that the connection is closed
	if !s.others.take(c) {
		_ = c.Close()
	}
	return credentials.ErrConnDispatched
}

// ClientHandshake implements credentials.TransportCredentials.
func (*Splitter) ClientHandshake(context.Context, string, net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return nil, nil, errors.New("a splitter does not support client handshakes")
}

// Info implements credentials.TransportCredentials.
func (s *Splitter) Info() credentials.ProtocolInfo {
	if s.tls == nil {
		return credentials.ProtocolInfo{SecurityProtocol: "insecure"}
	}
	return credentials.ProtocolInfo{SecurityProtocol: "tls"}
}

// Clone implements credentials.TransportCredentials.
func (s *Splitter) Clone() credentials.TransportCredentials { return s }

// OverrideServerName implements credentials.TransportCredentials.
func (*Splitter) OverrideServerName(string) error { return nil }

type listener struct{ net.Listener }

// Accept implements net.Listener.
func (l listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err //nolint:wrapcheck // grpc checks if it is temporary
	}
	return &accepted{Conn: c}, nil
}

// accepted is a connection that grpc accepted. grpc resets its deadline even after the handover, which must
// not affect the HTTP server's deadline.
type accepted struct {
	net.Conn
	gone bool
	// release stops a shutdown from closing the connection. It is nil until the handshake starts.
	release func() bool
}

// SetDeadline implements net.Conn. grpc clears the deadline when the handshake has succeeded or failed.
func (c *accepted) SetDeadline(t time.Time) error {
	if t.IsZero() && c.release != nil {
		c.release()
	}
	if c.gone {
		return nil
	}
	return c.Conn.SetDeadline(t) //nolint:wrapcheck // it is the connection's own
}

// begun is a connection that replays the peeked bytes.
type begun struct {
	net.Conn
	first [16]byte
	rest  []byte // the unread part of first
	// grpc is set if the client does not offer HTTP/1.1.
	grpc bool
}

// Read implements net.Conn.
func (c *begun) Read(p []byte) (int, error) {
	if len(c.rest) == 0 {
		return c.Conn.Read(p) //nolint:wrapcheck // it is the connection's own
	}
	n := copy(p, c.rest)
	c.rest = c.rest[n:]
	return n, nil
}

// others is the listener of the HTTP server.
type others struct {
	address net.Addr
	conns   chan net.Conn
	closed  chan struct{}
	once    sync.Once
}

// take passes a connection to the HTTP server. It returns false if the server has stopped.
func (l *others) take(c net.Conn) bool {
	select {
	case l.conns <- c:
		return true
	case <-l.closed:
		return false
	}
}

// Accept implements net.Listener.
func (l *others) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (l *others) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// Addr implements net.Listener.
func (l *others) Addr() net.Addr { return l.address }
