package links

import (
	"context"
	"fmt"
	"io"
	"net"
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// idleTimeout closes a link connection that has stopped sending probes.
const idleTimeout = 30 * time.Second

// Serve responds to the probes on a link connection, or relays its tunnel. The caller must have authenticated the other
// node. Serve closes conn.
func (m *Monitor) Serve(ctx context.Context, conn net.Conn) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-m.stopped:
			cancel()
		case <-ctx.Done():
		}
		_ = conn.Close()
	}()
	idle := time.AfterFunc(idleTimeout, cancel)
	defer idle.Stop()
	for {
		request, err := read(conn)
		if err != nil {
			return
		}
		if request.GetTunnelNodeId() != "" {
			idle.Stop() // the tunnel's ends have their own timeouts
			m.relay(ctx, conn, request.GetTunnelNodeId(), request.GetTunnelPort())
			return
		}
		idle.Reset(idleTimeout)
		m.record(request, false)
		response := m.message()
		if response.Padding = request.GetPadding(); write(conn, response) != nil {
			return
		}
	}
}

// relay copies bytes between conn and a node's port until either side closes.
func (m *Monitor) relay(ctx context.Context, conn net.Conn, node, port string) {
	target, err := m.dialTarget(ctx, node, port)
	if err != nil {
		m.log.Debug("cannot relay a connection", "node_id", node, "port", port, "err", err)
		return
	}
	context.AfterFunc(ctx, func() { _ = target.Close() })
	if write(conn, &internalv1.LinkMessage{}) != nil {
		return
	}
	go func() { // ends with ctx
		defer target.Close()
		_, _ = io.Copy(target, conn) // the tunnel's ends report errors
	}()
	_, _ = io.Copy(conn, target)
}

// dialTarget connects to the destination of a tunnel (N2).
func (m *Monitor) dialTarget(ctx context.Context, node, port string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	m.mu.Lock()
	own, endpoints := m.listeners[port], m.endpoints
	m.mu.Unlock()
	if node == m.network.Self() && own != nil {
		return own.dial(ctx)
	}
	for _, e := range endpoints {
		if e.Node == node && e.Port == port {
			return m.network.Dial(ctx, e)
		}
	}
	return nil, fmt.Errorf("node %q has no port %q", node, port)
}
