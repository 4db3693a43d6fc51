package flotilla

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/stretchr/testify/require"
)

// A pipeNetwork connects a client to an HTTP/2 server in memory, so that a test controls time.
type pipeNetwork struct {
	// down, if set, makes the network accept and then close connections, like a proxy whose backend is down.
	down     atomic.Bool
	open     atomic.Int32 // the server's open connections
	accepted chan net.Conn
	closed   chan struct{}

	mu    sync.Mutex
	conns []weak.Pointer[pipeConn] // the client's ends of all connections
}

type pipeConn struct {
	net.Conn
	dropped atomic.Bool
}

func (c *pipeConn) Write(p []byte) (int, error) {
	if c.dropped.Load() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

// drop silently discards all further writes on the current connections, like a NAT gateway that has lost their state.
func (n *pipeNetwork) drop() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, conn := range n.conns {
		if conn := conn.Value(); conn != nil {
			conn.dropped.Store(true)
		}
	}
}

// newPipeNetwork starts an in-memory server, which uses TLS if serverTLS is set. It returns the network and a client for that server.
func newPipeNetwork(t *testing.T, handler http.HandlerFunc, serverTLS, clientTLS *tls.Config) (*pipeNetwork, *httpClient) {
	t.Helper()
	n := &pipeNetwork{accepted: make(chan net.Conn), closed: make(chan struct{})}
	s := &http.Server{Handler: handler, ReadHeaderTimeout: time.Minute, Protocols: new(http.Protocols), ConnState: n.count}
	s.ConnContext = func(ctx context.Context, conn net.Conn) context.Context {
		return context.WithValue(ctx, connKey{}, conn)
	}
	s.Protocols.SetUnencryptedHTTP2(true)
	s.Protocols.SetHTTP2(true)
	s.Protocols.SetHTTP1(true)
	listener := net.Listener(n)
	if serverTLS != nil {
		listener = tls.NewListener(n, serverTLS)
	}
	go func() { _ = s.Serve(listener) }() // Serve returns when the server is closed
	c := newHTTPClient(clientTLS, false)
	c.connect = n.dial
	t.Cleanup(func() {
		c.CloseIdleConnections()
		require.NoError(t, s.Close())
	})
	return n, c
}

// connKey is the request context key for the server's end of the connection.
type connKey struct{}

func (n *pipeNetwork) dial(context.Context, string, string) (net.Conn, error) {
	near, far := net.Pipe()
	conn := &pipeConn{Conn: near}
	n.mu.Lock()
	n.conns = append(n.conns, weak.Make(conn))
	n.mu.Unlock()
	if n.down.Load() {
		go func() {
			_, _ = far.Read(make([]byte, 4096))
			_ = far.Close()
		}()
		return conn, nil
	}
	select {
	case n.accepted <- far:
		return conn, nil
	case <-n.closed:
		return nil, net.ErrClosed
	}
}

func (n *pipeNetwork) count(_ net.Conn, state http.ConnState) {
	switch state {
	case http.StateNew:
		n.open.Add(1)
	case http.StateClosed:
		n.open.Add(-1)
	default:
	}
}

// dialed returns how many connections were opened, and how many of them are still in memory.
func (n *pipeNetwork) dialed() (all, held int) {
	runtime.GC()
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, conn := range n.conns {
		if conn.Value() != nil {
			held++
		}
	}
	return len(n.conns), held
}

func (n *pipeNetwork) Accept() (net.Conn, error) {
	select {
	case conn := <-n.accepted:
		return conn, nil
	case <-n.closed:
		return nil, net.ErrClosed
	}
}

func (n *pipeNetwork) Close() error   { close(n.closed); return nil }
func (n *pipeNetwork) Addr() net.Addr { return &net.TCPAddr{} }

// post sends a request and reads the response.
func post(ctx context.Context, c *httpClient, address string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, address, strings.NewReader("x"))
	if err != nil {
		return err
	}
	response, err := c.Do(req)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	_, err = io.Copy(io.Discard, response.Body)
	return err
}

func TestBrokenConnectionsAreNotKeptInMemory(t *testing.T) {
	certified := httptest.NewTLSServer(nil)
	certified.Close() // only its certificate is needed
	trusting, _ := certified.Client().Transport.(*http.Transport)
	clientTLS := trusting.TLSClientConfig.Clone()
	clientTLS.ServerName = "example.com"
	for scheme, serverTLS := range map[string]*tls.Config{
		"http":  nil,
		"https": {Certificates: certified.TLS.Certificates, NextProtos: []string{"h2"}, MinVersion: tls.VersionTLS13, SessionTicketsDisabled: true},
	} {
		t.Run(scheme, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n, c := newPipeNetwork(t, func(_ http.ResponseWriter, r *http.Request) {
					if r.URL.Path == "/break" {
						conn, _ := r.Context().Value(connKey{}).(net.Conn)
						_ = conn.Close()
					}
				}, serverTLS, clientTLS)
				const broken = 20
				for range broken {
					require.NoError(t, post(t.Context(), c, scheme+"://localhost/"))
					synctest.Wait() // net/http can finish a request before it has added the new connection to its pool
					require.Error(t, post(t.Context(), c, scheme+"://localhost/break"))
					synctest.Wait()
				}
				require.NoError(t, post(t.Context(), c, scheme+"://localhost/"))
				pass(30 * time.Second) // net/http's ping timer keeps each broken connection in memory until the timer fires
				all, held := n.dialed()
				require.Equal(t, broken+1, all)
				require.Equal(t, 1, held, "only the open connection is needed")
			})
		})
	}
}

func TestIdleConnectionsAreClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, c := newPipeNetwork(t, func(_ http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/long" {
				<-time.After(3*idleMax + time.Second)
			}
		}, nil, nil)
		for range 5 {
			require.NoError(t, post(t.Context(), c, "http://localhost/"))
			pass(idleMax - time.Second)
		}
		all, _ := n.dialed()
		require.Equal(t, 1, all, "a connection that is used now and then stays")
		pass(time.Second)
		synctest.Wait()
		require.Zero(t, n.open.Load())

		require.NoError(t, post(t.Context(), c, "http://localhost/long"), "a request may take longer")
		require.EqualValues(t, 1, n.open.Load())
		pass(idleMax)
		synctest.Wait()
		require.Zero(t, n.open.Load())
	})
}

func TestDroppedConnectionsAreReplaced(t *testing.T) {
	for name, tt := range map[string]struct {
		http1    bool
		pause    time.Duration
		failures int
	}{
		"HTTP/2 after a pause":   {pause: 25 * time.Second},
		"HTTP/1.1 after a pause": {http1: true, pause: 25 * time.Second},
		"HTTP/1.1 while in use":  {http1: true, failures: 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n, c := newPipeNetwork(t, func(http.ResponseWriter, *http.Request) { <-time.After(time.Second) }, nil, nil)
				if tt.http1 {
					c.serverAt(&url.URL{Scheme: "http", Host: "localhost"}).markHTTP1()
				}
				call := func() error {
					ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
					defer cancel()
					return post(ctx, c, "http://localhost/")
				}
				var calls sync.WaitGroup
				for range 4 {
					calls.Go(func() { _ = call() }) // fills the pool
				}
				calls.Wait()
				n.drop()
				pass(tt.pause)
				for range tt.failures {
					require.Error(t, call())
				}
				require.NoError(t, call())
			})
		})
	}
}

func TestFirstRequestsShareOneConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, c := newPipeNetwork(t, func(http.ResponseWriter, *http.Request) { <-time.After(time.Second) }, nil, nil)
		c.connect = func(ctx context.Context, network, address string) (net.Conn, error) {
			<-time.After(100 * time.Millisecond)
			return n.dial(ctx, network, address)
		}
		var calls sync.WaitGroup
		for range 10 {
			calls.Go(func() {
				if err := post(t.Context(), c, "http://localhost"); err != nil {
					t.Error(err)
				}
			})
		}
		calls.Wait()
		<-time.After(time.Second)
		dialed, _ := n.dialed()
		require.Equal(t, 1, dialed)
	})
}
