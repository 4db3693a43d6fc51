// Package proxyprotocol gives connections from TCP load balancers the client address in their PROXY protocol header.
//
// go-proxyproto parses the header. Its own listener is not used, because it blocks in RemoteAddr, which the gateways
// call in their accept loops. One silent connection would stall a whole port.
package proxyprotocol

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync"
)

// Config configures a listener. Both fields are required.
type Config struct {
	// IsProxy reports whether an address is a load balancer, whose connections must begin with a header. All other
	// connections pass through unread, so a client cannot send a header of its own.
	IsProxy func(netip.Addr) bool
	// OnError is called concurrently for connections that are closed because of a missing or invalid header.
	OnError func(proxy net.Addr, err error)
}

type listener struct {
	net.Listener
	cfg     Config
	results chan result
	// open is canceled by Close.
	open    context.Context //nolint:containedctx // Accept has no context parameter
	cancel  context.CancelFunc
	start   sync.Once
	running sync.WaitGroup
}

type result struct {
	conn net.Conn
	err  error
}

// NewListener wraps a TCP listener. It runs from the first Accept until Close, even if ctx is canceled.
func NewListener(ctx context.Context, inner net.Listener, cfg Config) net.Listener {
	l := &listener{Listener: inner, cfg: cfg, results: make(chan result)}
	l.open, l.cancel = context.WithCancel(context.WithoutCancel(ctx))
	return l
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	l.start.Do(func() { l.running.Go(l.acceptAll) })
	select {
	case r := <-l.results:
		return r.conn, r.err
	case <-l.open.Done():
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener. It also closes the connections that Accept has not returned yet.
func (l *listener) Close() error {
	l.cancel()
	err := l.Listener.Close()
	l.start.Do(func() {}) // a later Accept must not start anything
	l.running.Wait()
	return err
}

// acceptAll reads headers concurrently. As with TLS handshakes, a timeout and the limit on open files bound their number.
// A lower limit would let silent clients block all others, because some load balancers send the header with the first data.
func (l *listener) acceptAll() {
	for l.open.Err() == nil {
		conn, err := l.Listener.Accept()
		if err == nil && l.isProxy(conn.RemoteAddr()) {
			l.running.Go(func() { l.identify(conn) })
		} else {
			l.deliver(result{conn, err}) // after an error, the server's backoff slows this loop
		}
	}
}

func (l *listener) isProxy(peer net.Addr) bool {
	tcp, ok := peer.(*net.TCPAddr)
	return ok && l.cfg.IsProxy(tcp.AddrPort().Addr().Unmap().WithZone(""))
}

func (l *listener) identify(raw net.Conn) {
	keepOpen := context.AfterFunc(l.open, func() { _ = raw.Close() })
	conn, err := readHeader(raw)
	switch {
	case !keepOpen():
	case err == nil:
		l.deliver(result{conn: conn})
	default:
		if !errors.Is(err, errSilent) {
			l.cfg.OnError(raw.RemoteAddr(), err)
		}
		_ = raw.Close()
	}
}

func (l *listener) deliver(r result) {
	select {
	case l.results <- r:
	case <-l.open.Done():
		if r.err == nil {
			_ = r.conn.Close()
		}
	}
}
