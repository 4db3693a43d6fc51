package peer

import (
	"context"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDeadNodeIsRedialedAtABoundedRate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var dials atomic.Int64
		conn, err := dial(&PoolConfig{
			ConnectTimeout: time.Second,
			Address:        func(string) string { return "127.0.0.1:0" },
			Dial: func(context.Context, *net.Dialer, string) (net.Conn, error) {
				dials.Add(1)
				return nil, syscall.ECONNREFUSED
			},
		}, "node", windowBytes)
		require.NoError(t, err)
		conn.Connect()
		<-time.After(10 * time.Second)
		require.NoError(t, conn.Close())
		require.InDelta(t, 200, dials.Load(), 20)
	})
}
