package etcd

import (
	"net"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc/credentials"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
)

// drainableCredentials lets the server drain gRPC connections that have a client certificate.
type drainableCredentials struct {
	credentials.TransportCredentials
	middleware *intercept.Middleware
}

// ServerHandshake implements credentials.TransportCredentials.
func (d drainableCredentials) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, info, err := d.TransportCredentials.ServerHandshake(raw)
	secured, ok := info.(credentials.TLSInfo)
	if err != nil || !ok || len(secured.State.VerifiedChains) == 0 {
		return conn, info, err
	}
	drainable := &drainableConn{Conn: conn}
	d.middleware.TrackCertificate(meter.ConnectionOf(conn.RemoteAddr()), secured.State.VerifiedChains[0][0], drainable.goAway)
	return drainable, info, nil
}

// The parts of HTTP/2 framing (RFC 9113) that are needed to find the end of a frame.
const (
	frameHeaderBytes  = 9
	frameHeaders      = 0x1
	frameContinuation = 0x9
	flagEndHeaders    = 0x4
	// goAwayFrame has the highest stream ID and no error, so it rejects no call that is already on its way.
	goAwayFrame = "\x00\x00\x08\x07\x00\x00\x00\x00\x00" + "\x7f\xff\xff\xff" + "\x00\x00\x00\x00"
)

// drainableConn inserts a GOAWAY frame between the frames that gRPC writes. grpc-go has no API to drain a single
// connection, and closing the socket would fail writes in progress, which etcd clients do not retry.
type drainableConn struct {
	net.Conn
	pending atomic.Bool

	mu sync.Mutex
	// header holds the first headerBytes of the next frame. payloadLeft bytes of the current frame come before it.
	header      [frameHeaderBytes]byte
	headerBytes int
	payloadLeft int
	// mayFollow is false before the first frame and within a header block, where GOAWAY is not allowed.
	mayFollow bool
}

// goAway sends the frame as soon as possible. It does not wait, because the client may not be reading.
func (c *drainableConn) goAway() {
	c.pending.Store(true)
	go func() { _, _ = c.Write(nil) }() // gRPC notices a broken connection by itself
}

// Write implements net.Conn.
func (c *drainableConn) Write(p []byte) (written int, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for {
		if c.goAwayDue() {
			c.pending.Store(false)
			if _, err := c.Conn.Write([]byte(goAwayFrame)); err != nil {
				return written, err
			}
		}
		if written == len(p) {
			return written, nil
		}
		end := written
		for end < len(p) && !c.goAwayDue() {
			end += c.advance(p[end:])
		}
		n, err := c.Conn.Write(p[written:end])
		if written += n; err != nil {
			return written, err
		}
	}
}

func (c *drainableConn) goAwayDue() bool {
	return c.pending.Load() && c.headerBytes == 0 && c.payloadLeft == 0 && c.mayFollow
}

// advance consumes p up to the end of the current frame header or payload, and returns the number of bytes.
func (c *drainableConn) advance(p []byte) int {
	if c.payloadLeft > 0 {
		n := min(c.payloadLeft, len(p))
		c.payloadLeft -= n
		return n
	}
	n := copy(c.header[c.headerBytes:], p)
	if c.headerBytes += n; c.headerBytes == frameHeaderBytes {
		kind, flags := c.header[3], c.header[4]
		c.headerBytes, c.payloadLeft = 0, int(c.header[0])<<16|int(c.header[1])<<8|int(c.header[2])
		c.mayFollow = kind != frameHeaders && kind != frameContinuation || flags&flagEndHeaders != 0
	}
	return n
}
