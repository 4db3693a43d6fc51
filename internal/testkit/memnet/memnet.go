// Package memnet is a TCP-like network in memory. It blocks only in ways that testing/synctest treats as
// durable, so the fake clock advances while servers and clients wait for each other.
package memnet

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
)

// backlog is how many connections can wait for Accept.
const backlog = 1024

// A Network connects hosts. The zero value is ready to use, and safe for concurrent use.
type Network struct {
	mu        sync.Mutex
	listeners map[netip.AddrPort]*listener
	ports     uint16 // how many were assigned
}

// A Host owns listeners and connections, as a process does.
type Host struct {
	network *Network
	latency time.Duration
	// sockets is nil after Close. The network's mutex guards it.
	sockets map[socket]struct{}
}

type socket interface{ Close() error }

// Host adds a host. What it sends on the connections that it opens arrives after latency.
func (n *Network) Host(latency time.Duration) *Host {
	return &Host{network: n, latency: latency, sockets: make(map[socket]struct{})}
}

// assignPort returns an ephemeral port. The caller holds the mutex.
func (n *Network) assignPort(ip netip.Addr) netip.AddrPort {
	const first, count = 32_768, 32_000
	for {
		n.ports = (n.ports + 1) % count
		if address := netip.AddrPortFrom(ip, first+n.ports); n.listeners[address] == nil {
			return address
		}
	}
}

// Listen opens a port. The address is IP:PORT, and port 0 selects a free one.
func (h *Host) Listen(_ context.Context, address string) (net.Listener, error) {
	at, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Err: err}
	}
	n := h.network
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case h.sockets == nil:
		return nil, opError("listen", at, net.ErrClosed)
	case at.Port() == 0:
		at = n.assignPort(at.Addr())
	case n.listeners[at] != nil:
		return nil, opError("listen", at, syscall.EADDRINUSE)
	}
	l := &listener{host: h, address: at}
	l.init()
	if n.listeners == nil {
		n.listeners = make(map[netip.AddrPort]*listener)
	}
	n.listeners[at], h.sockets[l] = l, struct{}{}
	return l, nil
}

// Dial connects to a listener, from the dialer's local address if it has one.
func (h *Host) Dial(ctx context.Context, dialer *net.Dialer, address string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}
	if h.latency > 0 {
		pacing.Sleep(ctx, h.latency)
	}
	if ctx.Err() != nil {
		return nil, opError("dial", to, ctx.Err())
	}
	source := netip.AddrFrom4([4]byte{127, 0, 0, 1})
	if local, ok := dialer.LocalAddr.(*net.TCPAddr); ok {
		source = local.AddrPort().Addr().Unmap()
	}
	n := h.network
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.listeners[to]
	if h.sockets == nil {
		return nil, opError("dial", to, syscall.ENETUNREACH)
	}
	if l == nil || l.host.sockets == nil {
		return nil, opError("dial", to, syscall.ECONNREFUSED)
	}
	from, forth, back := n.assignPort(source), newStream(h.latency), newStream(0)
	near := &conn{host: h, local: from, remote: to, in: back, out: forth}
	far := &conn{host: l.host, local: to, remote: from, in: forth, out: back}
	if !l.enqueue(far) {
		return nil, opError("dial", to, syscall.ECONNREFUSED)
	}
	h.sockets[near], l.host.sockets[far] = struct{}{}, struct{}{}
	return near, nil
}

// Close closes all sockets of the host, as the kernel does when a process exits. The host can open no more.
func (h *Host) Close() {
	h.network.mu.Lock()
	sockets := h.sockets
	h.sockets = nil
	h.network.mu.Unlock()
	for s := range sockets {
		_ = s.Close() // it may be closed already
	}
}

func (h *Host) forget(s socket) {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	delete(h.sockets, s)
	if l, ok := s.(*listener); ok && h.network.listeners[l.address] == l {
		delete(h.network.listeners, l.address)
	}
}

func opError(op string, address netip.AddrPort, err error) error {
	return &net.OpError{Op: op, Net: "tcp", Addr: net.TCPAddrFromAddrPort(address), Err: err}
}
