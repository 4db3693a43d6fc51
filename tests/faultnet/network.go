// Package faultnet injects network faults between nodes on one machine. Each node listens on and dials from its
// own loopback address (see IP), and advertises a relay instead of its real port. The relay can therefore
// identify both ends, and each direction between two nodes is a link that can be cut, delayed or throttled:
//
//	n1 (127.0.0.10) ──▶ relay of n2 ──▶ n2 (127.0.0.11)
//	                    bytes from n1 to n2 use the link 0→1,
//	                    responses on the same connection use the link 1→0
//
// A cut link holds its bytes until it is restored, because TCP retransmits and never skips part of a stream. A
// connection opened during a cut is still accepted by the operating system. It carries no data, and is closed
// when the link is restored, so that the client reconnects if it is still waiting.
package faultnet

import (
	"context"
	"fmt"
	"maps"
	"net"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"
)

// NodesMax is how many nodes a network has addresses for.
const NodesMax = 200

// IP is the loopback address of a node, counted from 0.
func IP(node int) net.IP { return net.IPv4(127, 0, 0, byte(10+node)) }

// Supported reports whether the node addresses are usable. Only Linux assigns all of 127.0.0.0/8 to the loopback device.
func Supported() bool { return runtime.GOOS == "linux" }

// Condition describes the faults of a link. The zero value is a healthy link.
type Condition struct {
	// Cut silently holds back all bytes.
	Cut bool
	// Reset resets all current and future connections that use the link.
	Reset bool
	// Delay is the added one-way latency.
	Delay time.Duration
	// Jitter is the maximum random time that is added to or subtracted from the delay of each write. Bytes still arrive in order.
	Jitter time.Duration
	// Loss is the share of the writes that are lost. They arrive after up to three retransmissions, with TCP's exponential backoff.
	Loss float64
	// BytesPerSecond limits the throughput of each connection. 0 means unlimited.
	BytesPerSecond int
}

func (c Condition) String() string {
	switch {
	case c.Reset:
		return "reset"
	case c.Cut:
		return "cut"
	case c == Condition{}:
		return "whole"
	default:
		return fmt.Sprintf("delayed by %s, %d bytes a second", c.Delay, c.BytesPerSecond)
	}
}

// A Network is the links between nodes, and the relays in front of their ports.
// Safe for concurrent use.
type Network struct {
	sockets Sockets

	mu     sync.Mutex
	links  map[[2]int]*link // keyed by source and destination node
	ports  map[port]*link
	open   map[*relayed]struct{}
	relays []net.Listener
	closed bool

	work sync.WaitGroup
}

// New creates a network with healthy links. It is closed when the test ends.
func New(t *testing.T) *Network {
	t.Helper()
	return NewOn(t, Loopback{})
}

// Sockets is the underlying transport.
type Sockets interface {
	Listen(ctx context.Context, address string) (net.Listener, error)
	Dial(ctx context.Context, dialer *net.Dialer, address string) (net.Conn, error)
}

// Loopback is the operating system's Sockets.
type Loopback struct{}

// Listen implements Sockets.
func (Loopback) Listen(ctx context.Context, address string) (net.Listener, error) {
	return new(net.ListenConfig).Listen(ctx, "tcp", address)
}

// Dial implements Sockets.
func (Loopback) Dial(ctx context.Context, dialer *net.Dialer, address string) (net.Conn, error) {
	return dialer.DialContext(ctx, "tcp", address)
}

// NewOn is like New, but uses the given transport.
func NewOn(t *testing.T, sockets Sockets) *Network {
	t.Helper()
	n := &Network{sockets: sockets, links: make(map[[2]int]*link), ports: make(map[port]*link), open: make(map[*relayed]struct{})}
	t.Cleanup(n.close)
	return n
}

// Set changes the condition of the link from one node to another, for current and future connections.
func (n *Network) Set(from, to int, c Condition) { n.set(n.link(from, to), c) }

// SetPort changes the condition of the connections that a node opens to one relay, as a firewall rule would. It
// applies to both directions of those connections, in addition to the links between the nodes.
func (n *Network) SetPort(from int, relay string, c Condition) { n.set(n.port(from, relay), c) }

func (n *Network) set(l *link, c Condition) {
	l.set(c)
	if !c.Reset {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for r := range n.open {
		if r.forth == l || r.back == l || r.port == l {
			r.reset()
		}
	}
}

// SetBetween changes the links between two nodes, both ways.
func (n *Network) SetBetween(a, b int, c Condition) {
	n.Set(a, b, c)
	n.Set(b, a, c)
}

// Heal removes the faults from all links.
func (n *Network) Heal() {
	n.mu.Lock()
	links := slices.AppendSeq(slices.Collect(maps.Values(n.links)), maps.Values(n.ports))
	n.mu.Unlock()
	for _, l := range links {
		l.set(Condition{})
	}
}

// Carried is how many bytes have arrived over a link.
func (n *Network) Carried(from, to int) int64 { return n.link(from, to).carried.Load() }

// link returns the link between two nodes.
func (n *Network) link(from, to int) *link { return linkIn(n, n.links, [2]int{from, to}) }

// port identifies the connections from a node to a relay.
type port struct {
	from  int
	relay string
}

func (n *Network) port(from int, relay string) *link { return linkIn(n, n.ports, port{from, relay}) }

func linkIn[K comparable](n *Network, links map[K]*link, key K) *link {
	n.mu.Lock()
	defer n.mu.Unlock()
	if links[key] == nil {
		links[key] = newLink()
	}
	return links[key]
}

func (n *Network) close() {
	n.mu.Lock()
	n.closed = true
	for _, listener := range n.relays {
		_ = listener.Close()
	}
	for r := range n.open {
		r.reset()
	}
	n.mu.Unlock()
	n.work.Wait()
}
