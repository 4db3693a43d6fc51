package flotilla

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// idleMax is how long after the last request to a server its unused connections are closed.
const idleMax = 90 * time.Second

// A dialFunc opens a connection, as net.Dialer.DialContext does.
type dialFunc func(ctx context.Context, network, address string) (net.Conn, error)

// connections opens a client's connections to one server, and closes the idle ones once the client
// makes no more requests there.
//
// It replaces http.Transport.IdleConnTimeout. When an HTTP/2 connection breaks under a
// request, net/http stops the connection's idle timer (clientConnReadLoop.cleanup) and then
// starts it again as the request ends (ClientConn.forgetStreamID). The timer keeps the dead
// connection and its buffers in memory for the whole timeout, and an outage leaves many of
// them. The one timer here refers to no connection.
type connections struct {
	dial      dialFunc
	closeIdle func()
	// used is when the last request began, in Unix nanoseconds.
	used atomic.Int64

	mu    sync.Mutex
	count int         // of open connections, and of dials, which outlast a canceled request
	timer *time.Timer // runs while count > 0, so that nothing refers to a client without any
}

// use records the start of a request, and returns the time since the previous request started.
func (c *connections) use() time.Duration {
	now := time.Now().UnixNano()
	return time.Duration(now - c.used.Swap(now))
}

// open is a dialFunc whose connections are counted until they are closed.
func (c *connections) open(ctx context.Context, network, address string) (net.Conn, error) {
	c.mu.Lock()
	if c.count++; c.count == 1 {
		c.timer = time.AfterFunc(idleMax, c.sweep)
	}
	c.mu.Unlock()
	conn, err := c.dial(ctx, network, address)
	if err != nil {
		c.closed()
		return nil, err
	}
	return &countedConn{Conn: conn, closed: sync.OnceFunc(c.closed)}, nil
}

// closed records that a connection was closed.
func (c *connections) closed() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.count--; c.count == 0 {
		c.timer.Stop()
	}
}

// any reports whether a connection is open, or is being opened.
func (c *connections) any() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.count > 0
}

// sweep closes idle connections if no request has begun for idleMax. It runs again while any
// are open, as those that carry a stream now may be idle later.
func (c *connections) sweep() {
	left := idleMax - time.Since(time.Unix(0, c.used.Load()))
	if left <= 0 {
		c.closeIdle()
		left = idleMax
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.count > 0 {
		c.timer.Reset(min(left, idleMax)) // the clock may have been set back
	}
}

// A countedConn reports when it is closed.
type countedConn struct {
	net.Conn
	closed func()
}

// Close implements net.Conn.
func (c *countedConn) Close() error {
	c.closed()
	return c.Conn.Close()
}
