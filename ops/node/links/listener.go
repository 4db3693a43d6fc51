package links

import (
	"context"
	"net"
	"sync"
)

// A listener accepts connections from a socket, and from tunnels that end at this node. Those bypass the socket, because
// the fault that blocks it may affect local connections too.
type listener struct {
	net.Listener
	accepted    chan accepted
	closed      chan struct{}
	start, stop sync.Once
}

type accepted struct {
	conn net.Conn
	err  error
}

// Listen wraps the socket of one of this node's ports, so that it also accepts tunnels through the other port.
func (m *Monitor) Listen(port string, socket net.Listener) net.Listener {
	l := &listener{Listener: socket, accepted: make(chan accepted), closed: make(chan struct{})}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.listeners[port] = l
	return l
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	l.start.Do(func() { go l.acceptFromSocket() })
	select {
	case a := <-l.accepted:
		return a.conn, a.err
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (l *listener) Close() error {
	l.stop.Do(func() { close(l.closed) })
	return l.Listener.Close()
}

func (l *listener) acceptFromSocket() {
	for {
		conn, err := l.Listener.Accept()
		select {
		case l.accepted <- accepted{conn, err}:
		case <-l.closed:
			if err == nil {
				_ = conn.Close()
			}
			return
		}
	}
}

// dial returns an in-memory connection to the port's server.
func (l *listener) dial(ctx context.Context) (net.Conn, error) {
	client, server := net.Pipe()
	select {
	case l.accepted <- accepted{conn: server}:
		return client, nil
	case <-l.closed:
		return nil, net.ErrClosed
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}
