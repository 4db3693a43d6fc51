package memnet

import (
	"bytes"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"
)

// bufferBytes is how much a connection buffers in each direction before a write blocks.
const bufferBytes = 1 << 20

// A monitor is a mutex with a condition that can time out.
type monitor struct {
	mu      sync.Mutex
	changed sync.Cond
}

func (m *monitor) init() { m.changed.L = &m.mu }

func (m *monitor) unlockAndWake() {
	m.mu.Unlock()
	m.changed.Broadcast()
}

// wait releases the mutex until the state changes or a time comes. The zero time never comes.
func (m *monitor) wait(until time.Time) {
	if !until.IsZero() {
		defer time.AfterFunc(time.Until(until), func() { m.mu.Lock(); m.unlockAndWake() }).Stop()
	}
	m.changed.Wait()
}

func expired(deadline time.Time) bool { return !deadline.IsZero() && !time.Now().Before(deadline) }

// A stream is one direction of a connection.
type stream struct {
	monitor
	latency time.Duration

	segments                    []segment
	buffered                    int
	readDeadline, writeDeadline time.Time
	readerClosed, writerClosed  bool
}

type segment struct {
	data    []byte
	arrives time.Time
}

func newStream(latency time.Duration) *stream {
	s := &stream{latency: latency}
	s.init()
	return s
}

func (s *stream) read(p []byte) (int, error) {
	s.mu.Lock()
	defer s.unlockAndWake()
	for {
		switch {
		case s.readerClosed:
			return 0, net.ErrClosed
		case expired(s.readDeadline):
			return 0, os.ErrDeadlineExceeded
		case len(s.segments) == 0 && s.writerClosed:
			return 0, io.EOF
		case len(s.segments) == 0:
			s.wait(s.readDeadline)
		case expired(s.segments[0].arrives):
			return s.take(p), nil
		case !s.readDeadline.IsZero() && s.readDeadline.Before(s.segments[0].arrives):
			s.wait(s.readDeadline)
		default:
			s.wait(s.segments[0].arrives)
		}
	}
}

// take moves the bytes that have arrived to p.
func (s *stream) take(p []byte) (n int) {
	for n < len(p) && len(s.segments) > 0 && expired(s.segments[0].arrives) {
		first := &s.segments[0]
		copied := copy(p[n:], first.data)
		n, first.data = n+copied, first.data[copied:]
		if len(first.data) == 0 {
			s.segments = s.segments[1:]
		}
	}
	s.buffered -= n
	return n
}

func (s *stream) write(p []byte) (n int, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for n < len(p) {
		switch {
		case s.writerClosed:
			return n, net.ErrClosed
		case s.readerClosed:
			return n, syscall.EPIPE
		case expired(s.writeDeadline):
			return n, os.ErrDeadlineExceeded
		case s.buffered == bufferBytes:
			s.wait(s.writeDeadline)
		default:
			size := min(len(p)-n, bufferBytes-s.buffered)
			s.segments = append(s.segments, segment{bytes.Clone(p[n : n+size]), time.Now().Add(s.latency)})
			n, s.buffered = n+size, s.buffered+size
			s.changed.Broadcast()
		}
	}
	return n, nil
}

func (s *stream) update(change func()) error {
	s.mu.Lock()
	defer s.unlockAndWake()
	change()
	return nil
}

type conn struct {
	host          *Host
	local, remote netip.AddrPort
	in, out       *stream
}

// Read implements net.Conn.
func (c *conn) Read(p []byte) (int, error) {
	n, err := c.in.read(p)
	if err != nil && err != io.EOF { //nolint:errorlint // read does not wrap it
		err = opError("read", c.remote, err)
	}
	return n, err
}

// Write implements net.Conn.
func (c *conn) Write(p []byte) (int, error) {
	n, err := c.out.write(p)
	if err != nil {
		err = opError("write", c.remote, err)
	}
	return n, err
}

// CloseWrite is that of net.TCPConn.
func (c *conn) CloseWrite() error { return c.out.update(func() { c.out.writerClosed = true }) }

// Close implements net.Conn. The other side can still read what was sent.
func (c *conn) Close() error {
	c.host.forget(c)
	_ = c.in.update(func() { c.in.readerClosed, c.in.segments = true, nil })
	return c.CloseWrite()
}

// LocalAddr implements net.Conn.
func (c *conn) LocalAddr() net.Addr { return net.TCPAddrFromAddrPort(c.local) }

// RemoteAddr implements net.Conn.
func (c *conn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.remote) }

// SetDeadline implements net.Conn.
func (c *conn) SetDeadline(at time.Time) error {
	_ = c.SetReadDeadline(at)
	return c.SetWriteDeadline(at)
}

// SetReadDeadline implements net.Conn.
func (c *conn) SetReadDeadline(at time.Time) error {
	return c.in.update(func() { c.in.readDeadline = at })
}

// SetWriteDeadline implements net.Conn.
func (c *conn) SetWriteDeadline(at time.Time) error {
	return c.out.update(func() { c.out.writeDeadline = at })
}
