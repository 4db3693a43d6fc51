package peer

import (
	"google.golang.org/grpc"

	"github.com/flotillakv/flotilla/internal/pacing"
)

// Reconnect moves the operations for a node to a new connection, because a better route is available. Operations in
// flight complete first, so that their outcome is known and their order is kept (E2).
func (p *Pool) Reconnect(node string) {
	p.mu.Lock()
	l := p.links[node]
	p.mu.Unlock()
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reconnecting, l.ping = true, true
	l.changed.Signal()
}

// reconnect waits for the session's pending responses and then replaces the connection. Only the sender calls it. The caller
// must hold mu, which is released during the wait.
func (l *link) reconnect() {
	l.reconnecting = false
	if s := l.forsake(); s != nil {
		l.mu.Unlock()
		_ = s.stream.CloseSend() // CloseSend never fails
		pacing.Sleep(s.stream.Context(), l.cfg.SilenceMax)
		l.mu.Lock()
	}
	if conn, err := dial(l.cfg, l.node, windowBytes); err == nil { // not expected to fail: newLink made the same call
		_ = l.conn.Close() // callers retry any requests that this interrupts
		l.conn = conn
	}
}

func (l *link) connection() *grpc.ClientConn {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.conn
}
