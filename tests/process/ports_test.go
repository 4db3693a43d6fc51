package process

import (
	"net"
	"testing"

	"github.com/stretchr/testify/require"
)

// A stopped node's ports stay reserved. If another test took them, the node could not restart.
func TestPortsOfAStoppedNodeStayReserved(t *testing.T) {
	t.Parallel()
	var address string
	t.Run("during the test that reserved them", func(t *testing.T) {
		address = freePorts(t, "127.0.0.1").raft
		_, err := net.ListenPacket("udp", address)
		require.Error(t, err, "the UDP port is held, so other tests skip this port number")
		listener, err := net.Listen("tcp", address)
		require.NoError(t, err, "the TCP port is free for the node")
		require.NoError(t, listener.Close())
	})
	claim, err := net.ListenPacket("udp", address)
	require.NoError(t, err, "it is free after the test")
	require.NoError(t, claim.Close())
}
