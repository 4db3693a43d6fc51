package links

import (
	"context"
	"fmt"
	"net"
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// drainTime is how long tunnels stay open after their link is restored.
const drainTime = 5 * time.Second

// A dialedConn is a connection, or a connection attempt, that ends when its route changes.
type dialedConn struct {
	net.Conn
	monitor *Monitor
	address string
	abort   context.CancelFunc
}

// Dial connects to another node's address. It uses the detour if the link is broken, and otherwise calls direct. The
// connection is closed when the route changes, so that its user reconnects without waiting for a TCP timeout.
func (m *Monitor) Dial(ctx context.Context, address string, direct func(context.Context) (net.Conn, error)) (_ net.Conn, err error) {
	route, abort := context.WithCancel(context.WithoutCancel(ctx))
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(route, cancel)()

	c := &dialedConn{monitor: m, address: address, abort: abort}
	if to, via := m.track(c); via.Node != "" {
		c.Conn, err = m.tunnel(ctx, to, via)
	} else {
		c.Conn, err = direct(ctx)
	}
	if err != nil {
		m.forget(c)
		return nil, err
	}
	context.AfterFunc(route, func() { _ = c.Close() })
	return c, nil
}

// Close implements net.Conn.
func (c *dialedConn) Close() error {
	defer c.monitor.forget(c)
	return c.Conn.Close()
}

// Unwrap gives the Raft transport access to the socket.
func (c *dialedConn) Unwrap() net.Conn { return c.Conn }

// track registers a connection attempt, and returns its detour if it needs one.
func (m *Monitor) track(c *dialedConn) (to, via Endpoint) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.dialed[c] = struct{}{}
	for e, s := range m.states {
		if e.Address == c.address && s.via.Node != "" {
			return e, s.via
		}
	}
	return Endpoint{}, Endpoint{}
}

func (m *Monitor) forget(c *dialedConn) {
	c.abort()
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.dialed, c)
}

// closeDialed closes the current connections to an address after a grace period. It needs mu.
func (m *Monitor) closeDialed(address string, grace time.Duration) {
	for c := range m.dialed {
		if c.address == address {
			time.AfterFunc(grace, c.abort)
		}
	}
}

// tunnel connects to an endpoint through a relay.
func (m *Monitor) tunnel(ctx context.Context, to, via Endpoint) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	conn, err := m.connect(ctx, via, Endpoint{})
	if err != nil {
		return nil, fmt.Errorf("connect to the relay %s: %w", via.Address, err)
	}
	if _, err := call(ctx, conn, &internalv1.LinkMessage{TunnelNodeId: to.Node, TunnelPort: to.Port}); err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("open a tunnel through %s: %w", via.Address, err)
	}
	return conn, nil
}

// connect opens a link connection through a relay, or directly if via is zero.
func (m *Monitor) connect(ctx context.Context, to, via Endpoint) (_ net.Conn, err error) {
	var raw net.Conn
	if via.Node != "" {
		raw, err = m.tunnel(ctx, to, via)
	} else {
		raw, err = m.network.Dial(ctx, to)
	}
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { _ = raw.Close() })()
	conn, err := m.network.Handshake(ctx, raw, to)
	if err != nil {
		_ = raw.Close()
		return nil, err
	}
	return linkConn{conn, raw}, nil
}

// A linkConn closes its socket first, because an orderly shutdown can block on a broken link.
type linkConn struct {
	net.Conn
	raw net.Conn
}

// Close implements net.Conn.
func (c linkConn) Close() error {
	defer c.Conn.Close()
	return c.raw.Close()
}
