package peer_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/pipeline/peer"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
)

func TestInFlightWritesCompleteDuringAReconnect(t *testing.T) {
	t.Parallel()
	var dials atomic.Int32
	p := newPair(t, func(pool *peer.PoolConfig, _ *peer.ServerConfig) {
		pool.SilenceMax = waitMax
		pool.Dial = func(ctx context.Context, dialer *net.Dialer, address string) (net.Conn, error) {
			dials.Add(1)
			return dialer.DialContext(ctx, "tcp", address)
		}
	})
	_, before := p.put("t", "a")
	p.host.wait(t, 1)
	p.pool.Reconnect(there)
	_, after := p.put("t", "b")

	p.host.done(machine.Result{Response: &flotillav1.PutResponse{}})
	require.NoError(t, result(t, before).Err)
	p.host.wait(t, 1)
	p.host.done(machine.Result{Response: &flotillav1.PutResponse{}})
	require.NoError(t, result(t, after).Err)
	require.EqualValues(t, 2, dials.Load())
}
