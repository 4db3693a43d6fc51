package meter

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/flotillakv/flotilla/tenancy"
)

// tenantsOfConnectionMax is the largest number of tenants whose connection limits one connection counts toward. The bound is
// needed because a connection from a proxy can carry requests of very many tenants.
const tenantsOfConnectionMax = 64

// A Connection is a client's network connection. It counts toward the connections_max limit of each tenant that makes requests on
// it, from that tenant's first request until the connection is closed.
type Connection struct {
	// socket is the underlying network connection. Closing it evicts this connection to make room for a new one. If socket is
	// nil, the connection is never evicted.
	socket io.Closer
	// calls is the number of calls and streams in progress. lastCall is the process's uptime when the most recent call ended.
	calls    atomic.Int32
	lastCall atomic.Int64
	// state holds the per-connection values that StateOf returns, keyed by their type.
	state sync.Map
	// owner is the tenant that has sent all requests so far, or nil.
	owner atomic.Pointer[Tenant]
	// received counts the bytes that were read from the socket. onReceived is the argument of OnReceived.
	received   atomic.Int64
	onReceived atomic.Pointer[func()]

	mu            sync.Mutex
	tenants, keys []*Tenant
	closed        bool
}

// Begin marks the connection as busy until End is called. Begin and End do nothing on a nil Connection.
func (c *Connection) Begin() {
	if c != nil {
		c.calls.Add(1)
	}
}

// End ends a call that Begin has started.
func (c *Connection) End() {
	if c != nil {
		c.lastCall.Store(int64(uptime()))
		c.calls.Add(-1)
	}
}

// Calls wraps an HTTP handler so that a request's connection is marked as busy while the request is being served. The HTTP server
// must use ConnContext.
func Calls(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c := ConnectionFrom(r.Context())
		c.Begin()
		defer c.End()
		next.ServeHTTP(w, r)
	})
}

// Enter counts the connection toward the connection limits of a principal's tenant and API key, unless it is counted already.
// At a limit, Enter closes the connection that has been idle the longest. If none is idle, it returns a
// *tenancy.QuotaError. A nil Connection is not counted.
func (m *Meter) Enter(c *Connection, p *tenancy.Principal) error {
	if m == nil || c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil
	}
	if p.KeyLimits == nil || p.KeyLimits.ConnectionsMax == 0 || !countable(c.keys, account{p.Ref(), p.KeyLimits.Origin}) {
		return m.enterTenant(c, p)
	}
	key, err := m.key(p)
	if err != nil {
		return err
	}
	if err := key.connect(c, p, tenancy.LimitKeyConnections, p.KeyLimits.ConnectionsMax); err != nil {
		return err
	}
	if err := m.enterTenant(c, p); err != nil {
		key.connections.remove(c)
		return err
	}
	c.keys = append(c.keys, key)
	return nil
}

// enterTenant is Enter for the tenant's limit. The caller must hold c.mu.
func (m *Meter) enterTenant(c *Connection, p *tenancy.Principal) error {
	if !countable(c.tenants, account{tenant: p.Ref()}) {
		return nil
	}
	t, err := m.Tenant(p)
	if err != nil {
		return err
	}
	if err := t.connect(c, p, limitConnections, p.Limits.ConnectionsMax); err != nil {
		return err
	}
	if c.tenants = append(c.tenants, t); len(c.tenants) == 1 {
		c.owner.Store(t)
	} else {
		c.owner.Store(nil)
	}
	return nil
}

// countable reports whether an account has to be added to those that count a connection.
func countable(counting []*Tenant, id account) bool {
	return len(counting) < tenantsOfConnectionMax && !slices.ContainsFunc(counting, func(t *Tenant) bool { return t.account() == id })
}

// connect adds a connection, or returns a *tenancy.QuotaError for the named limit.
func (t *Tenant) connect(c *Connection, p *tenancy.Principal, limit string, most int) error {
	usable := p.Usable(most)
	if t.connections.add(c, usable, p.Visitor) {
		return nil
	}
	if usable < most {
		limit = tenancy.LimitBrowserConnections
	}
	return t.meter.metrics.count(&tenancy.QuotaError{Limit: limit, Value: uint64(usable)})
}

// Connections returns the number of connections on this node that count toward the connection limit of a principal's tenant.
func (m *Meter) Connections(p *tenancy.Principal) int {
	t, _ := m.Tenant(p) // a tenant that is not tracked has no connections
	if t == nil {
		return 0
	}
	return t.connections.count()
}

func (c *Connection) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, a := range slices.Concat(c.tenants, c.keys) {
		a.connections.remove(c)
	}
	c.tenants, c.keys, c.closed = nil, nil, true
}

// Listener wraps a listener so that its connections can be counted toward the tenants' limits.
func Listener(l net.Listener) net.Listener { return listener{l} }

type listener struct{ net.Listener }

// Accept implements net.Listener.
func (l listener) Accept() (net.Conn, error) {
	accepted, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c := &conn{Conn: accepted, connection: Connection{socket: accepted}}
	c.address = Address{Addr: accepted.RemoteAddr(), text: accepted.RemoteAddr().String(), connection: &c.connection}
	return c, nil
}

type conn struct {
	net.Conn
	connection Connection
	address    Address
	// ahead holds bytes that were read from the socket, but not yet returned. The standard library reads each HTTP/2 frame with
	// two calls, the first for the nine-byte header, so buffering saves a system call.
	ahead []byte
	buf   [readAheadBytes]byte
}

// readAheadBytes is enough for a frame with a few small requests. Larger reads bypass the buffer.
const readAheadBytes = 1 << 10

// Read implements net.Conn.
func (c *conn) Read(p []byte) (int, error) {
	if len(c.ahead) == 0 {
		if len(p) == 0 || len(p) >= len(c.buf) {
			return c.readSocket(p)
		}
		n, err := c.readSocket(c.buf[:])
		if n == 0 {
			return 0, err //nolint:wrapcheck // callers expect the socket's own errors
		}
		c.ahead = c.buf[:n] // if the read also returned an error, the next read of the socket returns it again
	}
	n := copy(p, c.ahead)
	c.ahead = c.ahead[n:]
	return n, nil
}

// readSocket passes the owner's turnstile, because what it reads starts work before any limit is checked.
func (c *conn) readSocket(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if owner := c.connection.owner.Load(); owner != nil && n > 0 {
		owner.yield(1)
	}
	c.connection.countReceived(n)
	return n, err //nolint:wrapcheck // callers expect the socket's own errors
}

// Close implements net.Conn.
func (c *conn) Close() error {
	c.connection.close()
	return c.Conn.Close()
}

// RemoteAddr implements net.Conn.
func (c *conn) RemoteAddr() net.Addr { return c.address }

// Address is the remote address of a counted connection. It also carries the Connection, because gRPC exposes only a connection's
// addresses to handlers.
type Address struct {
	net.Addr
	text       string // the address as a string, cached because every request needs it
	connection *Connection
}

// String implements net.Addr.
func (a Address) String() string { return a.text }

// ConnectionOf returns the connection that a remote address belongs to, or nil if the connection is not counted.
func ConnectionOf(address net.Addr) *Connection {
	a, _ := address.(Address)
	return a.connection
}

type connectionKey struct{}

// ConnContext is a hook for http.Server. It stores the connection in the context for ConnectionFrom.
func ConnContext(ctx context.Context, c net.Conn) context.Context {
	if secured, ok := c.(*tls.Conn); ok {
		c = secured.NetConn()
	}
	if counted, ok := c.(*conn); ok {
		return context.WithValue(ctx, connectionKey{}, &counted.connection)
	}
	return ctx
}

// ConnectionFrom returns the connection of an HTTP request, or nil if the connection is not counted.
func ConnectionFrom(ctx context.Context) *Connection {
	c, _ := ctx.Value(connectionKey{}).(*Connection)
	return c
}
