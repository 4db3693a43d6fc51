package flotilla

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// diagnoseTimeout is the timeout for diagnosing a connection failure.
const diagnoseTimeout = 3 * time.Second

type diagnosis struct {
	done     chan struct{}
	found    error
	canceled bool
}

// sharedDiagnosis runs one diagnosis of a server at a time. Requests that fail meanwhile wait for its result, because
// a write would otherwise report an unknown outcome although the server never accepted the connection.
func (c *httpClient) sharedDiagnosis(req *http.Request, s *server) error {
	own := &diagnosis{done: make(chan struct{})}
	for !s.diagnosis.CompareAndSwap(nil, own) {
		if running := s.diagnosis.Load(); running != nil {
			select {
			case <-req.Context().Done():
				return nil
			case <-running.done:
				if !running.canceled {
					return running.found
				}
			}
		}
	}
	defer close(own.done)
	defer s.diagnosis.Store(nil)
	own.found, own.canceled = c.diagnose(req), req.Context().Err() != nil
	return own.found
}

// diagnose looks for a protocol or TLS mismatch after a server closed a connection without explanation. It sends
// no credential or API request. It returns nil if it finds no cause.
func (c *httpClient) diagnose(req *http.Request) error {
	if through, err := http.ProxyFromEnvironment(req); through != nil || err != nil {
		return nil // the proxy could be the cause
	}
	ctx, cancel := context.WithTimeout(req.Context(), diagnoseTimeout)
	defer cancel()
	address := addressOf(req.URL)
	if req.URL.Scheme == "https" {
		if err := c.handshake(ctx, address); configErrorOf(req.URL, err) != nil {
			return err
		}
		return nil
	}
	if c.speaksHTTP2(ctx, address) {
		return nil
	}
	if err := c.handshake(ctx, address); err == nil || isTLSRejection(err) {
		return &configError{message: "the server at " + req.URL.Host + " requires TLS: use https:// in the URL"}
	}
	if strings.HasPrefix(c.exchange(ctx, address, "OPTIONS * HTTP/1.1\r\nHost: "+req.URL.Host+"\r\nConnection: close\r\n\r\n"), "HTTP/1.") {
		return errSpeaksHTTP1
	}
	return nil
}

const (
	// http2Settings is the frame that both sides begin with; the fourth byte is its type.
	http2Settings = "\x00\x00\x00\x04\x00\x00\x00\x00\x00"
	http2Preface  = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + http2Settings
)

// addressOf is the host and port of a URL.
func addressOf(u *url.URL) string {
	return strings.TrimPrefix(strings.TrimPrefix(hostOf(u), "https://"), "http://")
}

// speaksHTTP2 reports whether a server supports HTTP/2 without TLS.
func (c *httpClient) speaksHTTP2(ctx context.Context, address string) bool {
	reply := c.exchange(ctx, address, http2Preface)
	return len(reply) >= len(http2Settings) && reply[3] == http2Settings[3]
}

// exchange sends raw bytes on a new connection and returns the start of the response.
func (c *httpClient) exchange(ctx context.Context, address, words string) string {
	conn, err := c.dial(ctx, address)
	if err != nil {
		return ""
	}
	defer conn.Close()
	reply := make([]byte, len(http2Settings))
	if _, err := io.WriteString(conn, words); err != nil {
		return ""
	}
	n, _ := io.ReadFull(conn, reply)
	return string(reply[:n])
}

// handshake attempts a TLS handshake. It also reads a byte, because a TLS 1.3 server rejects a client only
// after the client has finished its handshake.
func (c *httpClient) handshake(ctx context.Context, address string) error {
	plain, err := c.dial(ctx, address)
	if err != nil {
		return err
	}
	defer plain.Close()
	config := c.tls.Clone()
	if config == nil {
		config = new(tls.Config)
	}
	if config.ServerName == "" {
		config.ServerName, _, _ = net.SplitHostPort(address)
	}
	config.NextProtos = []string{"h2", "http/1.1"}
	conn := tls.Client(plain, config)
	if err := conn.HandshakeContext(ctx); err != nil {
		return err
	}
	if conn.ConnectionState().NegotiatedProtocol != "h2" {
		return nil // an HTTP/1.1 server sends nothing first
	}
	_, err = conn.Read(make([]byte, 1))
	return err
}

// dial opens a diagnostic connection with the context's deadline.
func (c *httpClient) dial(ctx context.Context, address string) (net.Conn, error) {
	conn, err := c.connect(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	if deadline, ok := ctx.Deadline(); ok {
		_ = conn.SetDeadline(deadline) // best effort
	}
	return conn, nil
}
