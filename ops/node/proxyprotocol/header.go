package proxyprotocol

import (
	"bufio"
	"errors"
	"net"
	"time"

	"github.com/pires/go-proxyproto"
)

const (
	headerTimeout = 10 * time.Second
	// bufferBytes must hold a whole version 1 header, which has up to 107 bytes.
	bufferBytes = 256
)

// errSilent means that a connection ended or timed out without any data, as TCP health checks do.
var errSilent = errors.New("the connection sent nothing")

// A proxiedConn is the rest of a connection after its header.
type proxiedConn struct {
	net.Conn
	client net.Addr
	// ahead has the data that arrived together with the header.
	ahead *bufio.Reader
}

func readHeader(raw net.Conn) (net.Conn, error) {
	c := &proxiedConn{Conn: raw, client: raw.RemoteAddr(), ahead: bufio.NewReaderSize(raw, bufferBytes)}
	_ = raw.SetReadDeadline(time.Now().Add(headerTimeout)) // if it fails, so does the read
	if _, err := c.ahead.Peek(1); err != nil {
		return nil, errSilent
	}
	header, err := proxyproto.Read(c.ahead)
	if err != nil {
		return nil, err
	}
	// Health checks have the command LOCAL, and keep the load balancer's address.
	if client, _, ok := header.TCPAddrs(); ok && header.Command.IsProxy() {
		c.client = client
	}
	return c, raw.SetReadDeadline(time.Time{})
}

// RemoteAddr implements net.Conn.
func (c *proxiedConn) RemoteAddr() net.Addr { return c.client }

// Read implements net.Conn.
func (c *proxiedConn) Read(p []byte) (int, error) {
	if c.ahead.Buffered() > 0 {
		return c.ahead.Read(p)
	}
	return c.Conn.Read(p)
}
