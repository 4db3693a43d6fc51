package dns_test

import (
	"context"
	"log/slog"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/clients/dns"
)

// With port 0, Listen must find a port that is free for both TCP and UDP. The test occupies 500 of the roughly 28,000 ephemeral UDP ports
// and starts 500 servers, so some of the servers are likely to get a conflict on their first attempt.
func TestPortZeroSelectsAPortThatIsFreeForTCPAndUDP(t *testing.T) {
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
