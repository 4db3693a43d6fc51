package inflight_test

import (
	"io"
	"net"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/pipeline/inflight"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/tenancy"
)

// endless is a listener whose clients never stop sending.
type endless struct{ net.Listener }

func (endless) Accept() (net.Conn, error) { return &endlessConn{}, nil }

type endlessConn struct {
	net.Conn
	closed bool
}

func (c *endlessConn) Read(p []byte) (int, error) {
	if c.closed {
		return 0, net.ErrClosed
	}
	return len(p), nil
}

func (c *endlessConn) Close() error {
	c.closed = true
	return nil
}

func (*endlessConn) RemoteAddr() net.Addr { return &net.TCPAddr{} }

func TestRequestsThatStreamsDoNotReadCountTowardTheTenant(t *testing.T) {
	const memory, window = 1 << 30, 2 << 20
	limiter := inflight.New(memory)
	// fill lets a new connection receive a window's worth for a stream, and reports whether it is still open.
	fill := func(tenant tenancy.TenantID, handlerKeepsUp bool) (open bool, done func()) {
		conn, err := meter.Listener(endless{}).Accept()
		require.NoError(t, err)
		call, err := limiter.BeginAs(meter.ConnectionOf(conn.RemoteAddr()), tenant)
		require.NoError(t, err)
		buffer := strings.NewReader("")
		body, done := call.CountBacklog(buffer, window)
		for received := 0; received < window && err == nil; received += 16 << 10 {
			if _, err = conn.Read(make([]byte, 16<<10)); handlerKeepsUp {
				buffer.Reset("request")
				_, _ = io.ReadFull(body, make([]byte, len("request")))
			}
		}
		return err == nil, done
	}

	var stalled []func()
	for open := true; open; {
		require.LessOrEqual(t, len(stalled)*window, memory/16+window)
		var done func()
		open, done = fill("hostile", false)
		stalled = append(stalled, done)
	}
	require.Greater(t, len(stalled), 16)
	open, _ := fill("hostile", true)
	require.True(t, open, "a stream that is read holds nothing")
	open, _ = fill("neighbor", false)
	require.True(t, open)

	for _, done := range stalled {
		done()
	}
	open, _ = fill("hostile", false)
	require.True(t, open, "ended streams hold nothing")
}

// idleBody returns its buffered bytes, and then calls idle instead of blocking.
type idleBody struct {
	buffered int
	idle     func()
}

func (b *idleBody) Read(p []byte) (int, error) {
	if b.buffered == 0 {
		b.idle()
		return 0, io.EOF
	}
	n := min(len(p), b.buffered)
	b.buffered -= n
	return n, nil
}

func TestStreamsThatHaveCaughtUpHoldNothingWhileTheyAreIdle(t *testing.T) {
	const memory, window = 1 << 30, 2 << 20
	limiter := inflight.New(memory)
	// Each client sends one large message before its handler reads it. The next client connects while that handler waits for more.
	var connect func(clients int)
	connect = func(clients int) {
		if clients == 0 {
			return
		}
		conn, err := meter.Listener(endless{}).Accept()
		require.NoError(t, err)
		call, err := limiter.BeginAs(meter.ConnectionOf(conn.RemoteAddr()), "tenant")
		require.NoError(t, err)
		body, done := call.CountBacklog(&idleBody{buffered: window, idle: func() { connect(clients - 1) }}, window)
		defer done()
		_, _ = conn.Read(make([]byte, window)) // other streams of the connection have received this
		_, err = conn.Read(make([]byte, window))
		require.NoError(t, err, "the connection was closed")
		_, err = io.ReadFull(body, make([]byte, window))
		require.NoError(t, err)
		_, _ = body.Read(make([]byte, 1))
	}
	connect(100)
}
