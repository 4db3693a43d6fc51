package memnet

import (
	"io"
	"net"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/net/nettest"
)

func connect(t *testing.T, client, server *Host) (near, far net.Conn) {
	t.Helper()
	listener, err := server.Listen(t.Context(), "127.0.0.1:0")
	require.NoError(t, err)
	near, err = client.Dial(t.Context(), new(net.Dialer), listener.Addr().String())
	require.NoError(t, err)
	far, err = listener.Accept()
	require.NoError(t, err)
	return near, far
}

func TestConnBehavesLikeTCP(t *testing.T) {
	t.Parallel()
	nettest.TestConn(t, func() (near, far net.Conn, stop func(), err error) {
		host := new(Network).Host(0)
		near, far = connect(t, host, host)
		return near, far, host.Close, nil
	})
}

func TestDataSentBeforeHostClosesIsStillDelivered(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var network Network
		client, server := network.Host(time.Second), network.Host(0)
		near, far := connect(t, client, server)
		began := time.Now()
		_, err := near.Write([]byte("last words"))
		require.NoError(t, err)
		client.Close()
		received, err := io.ReadAll(far)
		require.NoError(t, err)
		require.Equal(t, "last words", string(received))
		require.Equal(t, time.Second, time.Since(began))

		server.Close()
		_, err = network.Host(0).Dial(t.Context(), new(net.Dialer), far.LocalAddr().String())
		require.ErrorIs(t, err, syscall.ECONNREFUSED)
	})
}
