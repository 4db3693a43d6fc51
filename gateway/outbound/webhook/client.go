package webhook

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"time"
)

const (
	// connectTimeout limits dialing, and separately the TLS handshake.
	connectTimeout = 10 * time.Second
	// idleTimeout is below the five seconds of Node.js and uvicorn, so that they do not close a connection as it is reused.
	idleTimeout = 4 * time.Second
	// idleMax and idlePerHostMax limit the idle connections of each scheme.
	idleMax        = 1024
	idlePerHostMax = 512

	responseHeaderBytesMax = 32 << 10
)

var errProxyDenied = errors.New("the egress proxy rejected the connection")

// Config configures a Client.
type Config struct {
	Policy
	// Dial replaces the network in tests. The policy is applied to the remote address of the returned connection, if
	// that is an IP address.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// TLS replaces the default TLS configuration, which trusts the system's roots.
	TLS *tls.Config
}

// Client holds the connections that targets share. It is safe for concurrent use.
//
// It uses HTTP/1.1 only. Each request then has its own socket, which a timeout closes, and one tenant's requests cannot
// block another's on a shared connection.
type Client struct {
	policy        Policy
	secure, plain *http.Transport
}

// NewClient returns a client. It starts no goroutines, and ignores the proxy environment variables.
func NewClient(cfg Config) *Client {
	return &Client{policy: cfg.Policy, secure: cfg.transport(false), plain: cfg.transport(true)}
}

// Close closes the idle connections.
func (c *Client) Close() {
	c.secure.CloseIdleConnections()
	c.plain.CloseIdleConnections()
}

func (cfg Config) transport(plain bool) *http.Transport {
	secure := cfg.TLS.Clone()
	if secure == nil {
		secure = &tls.Config{MinVersion: tls.VersionTLS12}
	}
	secure.NextProtos = []string{"http/1.1"}
	return &http.Transport{
		DialContext: withinRequest(func(ctx context.Context, network, address string) (net.Conn, error) {
			return cfg.dial(ctx, network, address, plain)
		}),
		DialTLSContext: withinRequest(func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := cfg.dial(ctx, network, address, plain)
			if err != nil {
				return nil, err
			}
			return handshake(ctx, conn, address, secure)
		}),
		Proxy: http.ProxyURL(cfg.Proxy),
		OnProxyConnectResponse: func(_ context.Context, _ *url.URL, _ *http.Request, response *http.Response) error {
			if response.StatusCode != http.StatusOK {
				return errProxyDenied
			}
			return nil
		},
		TLSClientConfig: secure, TLSHandshakeTimeout: connectTimeout, DisableCompression: true,
		MaxIdleConns: idleMax, MaxIdleConnsPerHost: idlePerHostMax, IdleConnTimeout: idleTimeout,
		MaxResponseHeaderBytes: responseHeaderBytesMax,
	}
}

func (cfg Config) dial(ctx context.Context, network, address string, plain bool) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	guard := cfg.guard(plain)
	if cfg.Proxy != nil {
		guard.Allowed = Anywhere() // the address is the operator's proxy
	}
	if cfg.Dial == nil {
		return (&net.Dialer{Control: guard.Control}).DialContext(ctx, network, address)
	}
	conn, err := cfg.Dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	if remote, err := netip.ParseAddrPort(conn.RemoteAddr().String()); err == nil {
		if err := guard.Check(remote.Addr()); err != nil {
			_ = conn.Close()
			return nil, err
		}
	}
	return conn, nil
}

// handshake starts TLS on conn, and closes it after an error.
func handshake(ctx context.Context, conn net.Conn, address string, cfg *tls.Config) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	if cfg.ServerName == "" {
		cfg = cfg.Clone()
		cfg.ServerName, _, _ = net.SplitHostPort(address) // the handshake fails without a name
	}
	secure := tls.Client(conn, cfg)
	if err := secure.HandshakeContext(ctx); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return secure, nil
}
