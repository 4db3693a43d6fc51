package faultnet

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	// A connection has up to chunksMax chunks in transit in each direction, within the limit of link.windowBytes. A sender
	// blocks beyond that.
	chunkBytes = 16 << 10
	chunksMax  = 1024
	// connectionsMax bounds the connections of a network.
	connectionsMax = 4096
	// dialTimeout is how long a node may take to accept a connection.
	dialTimeout = 5 * time.Second
)

// Relay opens a port that forwards to a node, and returns the address that the node should advertise. It is closed with the network.
func (n *Network) Relay(t *testing.T, node int, target string) (address string) {
	t.Helper()
	listener, err := n.sockets.Listen(t.Context(), "127.0.0.1:0")
	require.NoError(t, err)
	n.mu.Lock()
	defer n.mu.Unlock()
	require.False(t, n.closed, "the network has ended")
	n.relays = append(n.relays, listener)
	n.work.Go(func() {
		for {
			conn, err := listener.Accept()
			if errors.Is(err, net.ErrClosed) {
				return
			}
			if err == nil {
				n.accept(conn, node, target)
			}
		}
	})
	return listener.Addr().String()
}

// Dial connects to a relay from a node's address. To dial as a client, pass an unused node number.
func (n *Network) Dial(ctx context.Context, from int, relay string) (net.Conn, error) {
	return n.sockets.Dial(ctx, &net.Dialer{LocalAddr: &net.TCPAddr{IP: IP(from)}}, relay)
}

// accept begins to relay a connection to a node.
func (n *Network) accept(conn net.Conn, to int, target string) {
	from, ok := nodeOf(conn.RemoteAddr())
	r := &relayed{dialer: conn, ended: make(chan struct{})}
	if !ok {
		r.reset() // the source is not a node of this network
		return
	}
	r.forth, r.back, r.port = n.link(from, to), n.link(to, from), n.port(from, conn.LocalAddr().String())
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed || len(n.open) >= connectionsMax {
		r.reset()
		return
	}
	n.open[r] = struct{}{}
	n.work.Go(func() {
		r.run(n.sockets, target)
		r.reset() // closes any side that is still open
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(n.open, r)
	})
}

// nodeOf is the node that an address belongs to.
func nodeOf(address net.Addr) (node int, ok bool) {
	tcp, ok := address.(*net.TCPAddr)
	if !ok {
		return 0, false
	}
	for node := range NodesMax {
		if tcp.IP.Equal(IP(node)) {
			return node, true
		}
	}
	return 0, false
}

// relayed is one relayed connection. forth is the direction from the dialer, and back is the reverse.
type relayed struct {
	dialer            net.Conn
	forth, back, port *link

	mu     sync.Mutex
	target net.Conn // nil until it was dialed
	over   bool
	ended  chan struct{}
}

// reset ends the connection on both sides at once. It may be called twice.
func (r *relayed) reset() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.over {
		return
	}
	r.over = true
	close(r.ended)
	resetConn(r.dialer)
	resetConn(r.target)
}

func resetConn(conn net.Conn) {
	if tcp, ok := conn.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0)
	}
	if conn != nil {
		_ = conn.Close()
	}
}

// run relays until both sides have ended, or one was reset.
func (r *relayed) run(sockets Sockets, target string) {
	for _, l := range []*link{r.forth, r.back, r.port} {
		c, changed := l.state()
		if c.Reset {
			return
		}
		if c.Cut {
			select {
			case <-changed:
			case <-r.ended:
			}
			return
		}
	}
	conn, err := sockets.Dial(context.Background(), &net.Dialer{Timeout: dialTimeout, LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}}, target)
	if err != nil {
		return // the node is down
	}
	r.mu.Lock()
	if r.over {
		resetConn(conn)
	}
	r.target = conn
	r.mu.Unlock()
	var ways sync.WaitGroup
	ways.Go(func() { r.pump(conn, r.dialer, r.forth) })
	ways.Go(func() { r.pump(r.dialer, conn, r.back) })
	ways.Wait()
}

// chunk holds bytes in transit.
type chunk struct {
	sent  time.Time
	bytes []byte
	// last is the read error that ended the stream, if any.
	last error
}

// pump forwards the data and the EOF of one direction.
func (r *relayed) pump(to, from net.Conn, over *link) {
	underWay := make(chan chunk, chunksMax)
	var bytesUnderWay atomic.Int64
	arrived := make(chan struct{}, 1)
	var reading sync.WaitGroup
	reading.Go(func() {
		defer close(underWay)
		buf := make([]byte, chunkBytes)
		for {
			for bytesUnderWay.Load() >= int64(over.windowBytes()) {
				select {
				case <-arrived:
				case <-r.ended:
					return
				}
			}
			size, err := from.Read(buf)
			bytesUnderWay.Add(int64(size))
			select {
			case underWay <- chunk{time.Now(), bytes.Clone(buf[:size]), err}:
			case <-r.ended:
				return
			}
			if err != nil {
				return
			}
		}
	})
	defer reading.Wait()
	for c := range underWay {
		if !over.pass(c.sent, len(c.bytes), r.ended) || !r.port.pass(c.sent, len(c.bytes), r.ended) {
			return
		}
		over.carried.Add(int64(len(c.bytes))) // counted before the receiver can read them
		if _, err := to.Write(c.bytes); err != nil {
			r.reset()
			return
		}
		bytesUnderWay.Add(-int64(len(c.bytes)))
		select {
		case arrived <- struct{}{}:
		default:
		}
		switch {
		case c.last == nil:
		case errors.Is(c.last, io.EOF):
			if tcp, ok := to.(interface{ CloseWrite() error }); ok {
				_ = tcp.CloseWrite() // the other direction stays open
			}
		default:
			r.reset()
		}
	}
}
