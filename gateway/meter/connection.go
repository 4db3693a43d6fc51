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

// tenantsOfConnectionMax bounds the tenants for which one connection counts: it may be that of
// a proxy.
const tenantsOfConnectionMax = 64

// A Connection counts towards connections_max of each tenant that makes requests on it, from the first request until it is closed.
type Connection struct {
	// socket is closed to make way for a new connection. If it is nil, the connection never does.
	socket io.Closer
	// calls is the number of calls and streams in progress, and lastCall is the uptime at which one last ended.
	calls    atomic.Int32
	lastCall atomic.Int64
	// state holds the values of StateOf.
	state sync.Map

	mu      sync.Mutex
	tenants []*Tenant
	closed  bool
}

// Begin marks the connection as busy until End is called. Both do nothing on a nil Connection.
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

// Calls marks the connection of each request as busy while next serves it. The server must use ConnContext.
func Calls(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c := ConnectionFrom(r.Context())
		c.Begin()
		defer c.End()
		next.ServeHTTP(w, r)
	})
}

// Enter counts the connection for a principal's tenant, unless it is counted already. If the tenant is at its limit, its
// longest idle connection is closed. Without one, Enter returns a *tenancy.QuotaError. A nil Connection is not counted.
func (m *Meter) Enter(c *Connection, p *tenancy.Principal) error {
	if m == nil || c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if slices.ContainsFunc(c.tenants, func(a *Tenant) bool { return a.ref == p.Ref() }) {
		return nil
	}
	if c.closed || len(c.tenants) == tenantsOfConnectionMax {
		return nil
	}
	a, err := m.Tenant(p)
	if err != nil {
		return err
	}
	if most := p.Limits.ConnectionsMax; !a.connections.add(c, most) {
		m.metrics.connections.Inc()
		return &tenancy.QuotaError{Limit: limitConnections, Value: uint64(most)}
	}
	c.tenants = append(c.tenants, a)
	return nil
}

// Connections returns the number of connections that count for a principal's tenant.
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
	for _, a := range c.tenants {
		a.connections.remove(c)
	}
	c.tenants, c.closed = nil, true
}

// Listener has the connections of a listener counted.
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
	// ahead is what was read and not asked for yet: the standard library reads each frame of HTTP/2 by two calls, the first
	// for nine bytes.
	ahead []byte
	buf   [readAheadBytes]byte
}

// readAheadBytes is enough for a frame with a few small requests. Whoever reads more has a buffer of their own.
const readAheadBytes = 1 << 10

// Read implements net.Conn.
func (c *conn) Read(p []byte) (int, error) {
	if len(c.ahead) == 0 {
		if len(p) == 0 || len(p) >= len(c.buf) {
			return c.Conn.Read(p) //nolint:wrapcheck // it is the connection's own
		}
		n, err := c.Conn.Read(c.buf[:])
		if n == 0 {
			return 0, err //nolint:wrapcheck // likewise
		}
		c.ahead = c.buf[:n] // an error comes again
	}
	n := copy(p, c.ahead)
	c.ahead = c.ahead[n:]
	return n, nil
}

// Close implements net.Conn.
func (c *conn) Close() error {
	c.connection.close()
	return c.Conn.Close()
}

// RemoteAddr implements net.Conn.
func (c *conn) RemoteAddr() net.Addr { return c.address }

// Address is the address of the other side of a connection that is counted. It
// leads to the connection: grpc tells a handler nothing of it but addresses.
type Address struct {
	net.Addr
	text       string // which each request asks for
	connection *Connection
}

// String implements net.Addr.
func (a Address) String() string { return a.text }

// ConnectionOf is the connection that an address is the other side of; nil if it is
// not counted.
func ConnectionOf(address net.Addr) *Connection {
	a, _ := address.(Address)
	return a.connection
}

type connectionKey struct{}

// ConnContext is for http.Server: it keeps the connection for ConnectionFrom.
func ConnContext(ctx context.Context, c net.Conn) context.Context {
	if secured, ok := c.(*tls.Conn); ok {
		c = secured.NetConn()
	}
	if counted, ok := c.(*conn); ok {
		return context.WithValue(ctx, connectionKey{}, &counted.connection)
	}
	return ctx
}

// ConnectionFrom is the connection of an HTTP request; nil if it is not counted.
func ConnectionFrom(ctx context.Context) *Connection {
	c, _ := ctx.Value(connectionKey{}).(*Connection)
	return c
}
