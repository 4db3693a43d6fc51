package process

import (
	"net"
	"testing"

	"github.com/stretchr/testify/require"
)

// A stopped node's ports stay reserved. If another test took them, the node could not restart.
func TestPortsAreReserved(t *testing.T) {
	t.Parallel()
	var address string
	t.Run("while a test has them", func(t *testing.T) {
		address = freePorts(t, "127.0.0.1").raft
		_, err := net.ListenPacket("udp", address)
		require.Error(t, err, "who takes ports passes over this one")
		listener, err := net.Listen("tcp", address)
		require.NoError(t, err, "its node can listen there")
		require.NoError(t, listener.Close())
	})
	claim, err := net.ListenPacket("udp", address)
	require.NoError(t, err, "it is free after the test")
	require.NoError(t, claim.Close())
}
