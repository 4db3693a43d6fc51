package dns_test

import (
	"context"
	"log/slog"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/dns"
)

// The test occupies 500 of the system's roughly 28,000 ephemeral UDP ports, and starts 500 servers. Some servers then first get
// a TCP port whose number is already in use for UDP.
func TestAnyPortIsFreeForBothProtocols(t *testing.T) {
	t.Parallel()
	var taken net.PacketConn
	for range 500 {
		conn, err := new(net.ListenConfig).ListenPacket(t.Context(), "udp", "127.0.0.1:0")
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, conn.Close()) })
		taken = conn
	}
	log := slog.New(slog.DiscardHandler)
	stopped, stop := context.WithCancel(t.Context())
	stop()
	for range 500 {
		server, err := dns.Listen(t.Context(), "127.0.0.1:0", "flotilla", services{}, log)
		require.NoError(t, err)
		if err := server.Run(stopped); err != nil {
			require.ErrorIs(t, err, net.ErrClosed)
		}
	}

	_, err := dns.Listen(t.Context(), taken.LocalAddr().String(), "flotilla", services{}, log)
	require.ErrorContains(t, err, "address already in use", "a port that was asked for is not replaced")
}
