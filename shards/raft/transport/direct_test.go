package transport

import (
	"crypto/rand"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func tcpPair(t *testing.T) (dialed net.Conn, accepted *net.TCPConn) {
	t.Helper()
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	require.NoError(t, err)
	defer func() { _ = listener.Close() }()
	dialed, err = new(net.Dialer).DialContext(t.Context(), "tcp", listener.Addr().String())
	require.NoError(t, err)
	t.Cleanup(func() { _ = dialed.Close() })
	accepted, err = listener.AcceptTCP()
	require.NoError(t, err)
	t.Cleanup(func() { _ = accepted.Close() })
	return dialed, accepted
}

func TestDirectConnectionResumesPartialWrites(t *testing.T) {
	t.Parallel()
	in, out := tcpPair(t)
	require.NoError(t, out.SetWriteBuffer(4<<10))
	sent := make([]byte, readerBytes)
	rand.Read(sent)
	written := make(chan error, 1)
	go func() {
		_, err := direct(out).Write(sent)
		_ = out.Close()
		written <- err
	}()
	received, err := io.ReadAll(direct(in))
	require.NoError(t, err)
	require.NoError(t, <-written)
	require.Equal(t, sent, received)
}

func TestDirectConnectionReturnsNetworkErrors(t *testing.T) {
	t.Parallel()
	dialed, peer := tcpPair(t)
	conn, b := direct(dialed), make([]byte, 1)

	require.NoError(t, conn.SetReadDeadline(time.Now().Add(time.Millisecond)))
	_, err := conn.Read(b)
	require.ErrorIs(t, err, os.ErrDeadlineExceeded)
	require.NoError(t, conn.SetReadDeadline(time.Time{}))

	require.NoError(t, peer.SetLinger(0)) // so that Close resets the connection
	require.NoError(t, peer.Close())
	_, err = conn.Read(b)
	require.ErrorAs(t, err, new(*net.OpError))
	_, err = conn.Write(b)
	require.ErrorAs(t, err, new(*net.OpError))

	require.NoError(t, conn.Close())
	_, err = conn.Read(b)
	require.ErrorIs(t, err, net.ErrClosed)
}
