package memnet

import (
	"net"
	"net/netip"
	"os"
	"time"
)

type listener struct {
	monitor
	host    *Host
	address netip.AddrPort

	waiting  []*conn
	deadline time.Time
	closed   bool
}

func (l *listener) enqueue(c *conn) bool {
	l.mu.Lock()
	defer l.unlockAndWake()
	if l.closed || len(l.waiting) == backlog {
		return false
	}
	l.waiting = append(l.waiting, c)
	return true
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for {
		switch {
		case l.closed:
			return nil, opError("accept", l.address, net.ErrClosed)
		case expired(l.deadline):
			return nil, opError("accept", l.address, os.ErrDeadlineExceeded)
		case len(l.waiting) > 0:
			c := l.waiting[0]
			l.waiting = l.waiting[1:]
			return c, nil
		}
		l.wait(l.deadline)
	}
}

// SetDeadline is that of net.TCPListener.
func (l *listener) SetDeadline(at time.Time) error {
	l.mu.Lock()
	defer l.unlockAndWake()
	l.deadline = at
	return nil
}

// Close implements net.Listener.
func (l *listener) Close() error {
	l.host.forget(l)
	l.mu.Lock()
	waiting := l.waiting
	l.waiting, l.closed = nil, true
	l.unlockAndWake()
	for _, c := range waiting {
		_ = c.Close() // it never fails
	}
	return nil
}

// Addr implements net.Listener.
func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.address) }
