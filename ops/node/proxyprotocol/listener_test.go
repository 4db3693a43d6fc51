package proxyprotocol

import (
	"io"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/memnet"
)

const (
	proxy, stranger = "127.0.0.2", "127.0.0.3"

	version1  = "PROXY TCP4 192.0.2.1 192.0.2.2 258 443\r\n"
	signature = "\r\n\r\n\x00\r\nQUIT\n"
	addresses = "\xc0\x00\x02\x01\xc0\x00\x02\x02\x01\x02\x01\xbb" // the addresses and ports of version1, in binary
)

// A fixture is an in-memory listener, with a server that accepts connections until Accept fails.
type fixture struct {
	net.Listener
	t        *testing.T
	host     *memnet.Host
	accepted chan net.Conn
	errors   chan error
}

func listen(t *testing.T) *fixture {
	t.Helper()
	f := &fixture{t: t, host: new(memnet.Network).Host(0), accepted: make(chan net.Conn, 8), errors: make(chan error, 8)}
	inner, err := f.host.Listen(t.Context(), "127.0.0.1:0")
	require.NoError(t, err)
	f.Listener = NewListener(t.Context(), inner, Config{
		IsProxy: func(a netip.Addr) bool { return a.String() == proxy },
		OnError: func(_ net.Addr, err error) { f.errors <- err },
	})
	t.Cleanup(func() { _ = f.Close() })
	go func() {
		for conn, err := f.Accept(); err == nil; conn, err = f.Accept() {
			f.accepted <- conn
		}
	}()
	return f
}

// send opens a connection, and returns once the listener has dealt with the data.
func (f *fixture) send(from, data string) net.Conn {
	conn, err := f.host.Dial(f.t.Context(), &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}, f.Addr().String())
	require.NoError(f.t, err)
	_, err = io.WriteString(conn, data)
	require.NoError(f.t, err)
	synctest.Wait()
	return conn
}

func requireClosed(t *testing.T, conn net.Conn) {
	t.Helper()
	_, err := conn.Read(make([]byte, 1))
	require.Error(t, err)
}

func TestClientAddress(t *testing.T) {
	for name, row := range map[string]struct{ from, header, client string }{
		"version 1":        {proxy, version1, "192.0.2.1:258"},
		"IPv6":             {proxy, "PROXY TCP6 2001:db8::1 2001:db8::2 258 443\r\n", "[2001:db8::1]:258"},
		"version 2":        {proxy, signature + "\x21\x11\x00\x0c" + addresses, "192.0.2.1:258"},
		"a long extension": {proxy, signature + "\x21\x11\x02\x0f" + addresses + "\x04\x02\x00" + strings.Repeat("\x00", 512), "192.0.2.1:258"},
		"a health check":   {proxy, signature + "\x20\x11\x00\x0c" + addresses, proxy},
		"unknown client":   {proxy, "PROXY UNKNOWN\r\n", proxy},
		"a direct client":  {stranger, "", stranger},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := listen(t)
				data := strings.Repeat("PROXY TCP4 203.0.113.1 192.0.2.2 1 1\r\n", 20) // PROXY lines sent by the client must pass through as payload
				require.NoError(t, f.send(row.from, row.header+data).Close())
				conn := <-f.accepted
				require.Contains(t, conn.RemoteAddr().String(), row.client)

				require.NoError(t, f.Close())
				<-time.After(2 * headerTimeout)
				received, err := io.ReadAll(conn)
				require.NoError(t, err, "the connection outlives the listener and the timeout")
				require.Equal(t, data, string(received))
			})
		})
	}
}

func TestInvalidHeadersAreRejected(t *testing.T) {
	for name, data := range map[string]string{
		"missing":            "GET / HTTP/1.1\r\n\r\n",
		"invalid address":    "PROXY TCP4 client 192.0.2.2 1 1\r\n",
		"version 1 too long": "PROXY UNKNOWN " + strings.Repeat("x", 200) + "\r\n",
		"version 2 too long": signature + "\x21\x11\x10\x01" + addresses + strings.Repeat("\x00", 5000),
		"unfinished":         signature,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := listen(t)
				requireClosed(t, f.send(proxy, data))
				require.Len(t, f.errors, 1)
				require.Empty(t, f.accepted)
			})
		})
	}
}

func TestConnectionWithoutHeaderDoesNotBlockAcceptOrClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, start := listen(t), time.Now()
		silent := f.send(proxy, "")
		f.send(proxy, version1)
		f.send(stranger, "")
		require.Len(t, f.accepted, 2)
		requireClosed(t, silent)
		require.Equal(t, headerTimeout, time.Since(start))

		require.NoError(t, f.send(proxy, "").Close())
		unfinished := f.send(proxy, signature)
		require.NoError(t, f.Close())
		requireClosed(t, unfinished)
		require.Equal(t, headerTimeout, time.Since(start), "Close does not wait for headers")
		require.Empty(t, f.errors, "health checks and shutdowns are not errors")
	})
}

// failingListener is a listener whose Accept always fails, as it does when a process has run out of file descriptors.
type failingListener struct{ net.Listener }

func (failingListener) Accept() (net.Conn, error) { return nil, os.ErrInvalid }

func (failingListener) Close() error { return nil }

func TestAcceptErrorsReachTheServer(t *testing.T) {
	l := NewListener(t.Context(), failingListener{}, Config{})
	for range 2 {
		_, err := l.Accept()
		require.ErrorIs(t, err, os.ErrInvalid)
	}
	require.NoError(t, l.Close())
	_, err := l.Accept()
	require.ErrorIs(t, err, net.ErrClosed)
}
