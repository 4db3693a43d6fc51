package transport

import (
	"crypto/tls"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/network/nodetls"
)

// After a node restarts, the sender still has its old connection. The first message after the restart must not be lost.
func TestMessagesReachARestartedNode(t *testing.T) {
	t.Parallel()
	for name, setup := range ways(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := newDirectory()
			a, b := startNode(t, dir, "a", setup), startNode(t, dir, "b", setup)
			conn, ok := a.to("b").(*messageConn)
			require.True(t, ok)
			require.NoError(t, conn.SendMessageBatch(batch(1, nil)))
			receive(t, b.batches)
			require.NoError(t, b.Close())
			receive(t, conn.gone)
			b = startNode(t, dir, "b", setup)
			require.NoError(t, conn.SendMessageBatch(batch(2, nil)))
			got := receive(t, b.batches)
			require.Equal(t, uint64(2), got.Requests[0].Term)
			require.Equal(t, 1, a.metric("connections", "out", "messages"))
		})
	}
}

// A disconnect starts an election, which would interrupt writes at the end of an upgrade.
func TestSwitchToTLSIsNotADisconnect(t *testing.T) {
	t.Parallel()
	ca, dir := newAuthority(t), newDirectory()
	own := []tls.Certificate{ca.issue(nil)}
	server, client := &tls.Config{Certificates: own, ClientCAs: ca.pool()}, &tls.Config{Certificates: own, RootCAs: ca.pool()}
	policy := nodetls.New(server, client)
	policy.Set(server, client, true)
	setup := func(cfg *Config) { cfg.TLS = policy }
	a, b := startNode(t, dir, "a", setup), startNode(t, dir, "b", setup)
	var disconnects atomic.Int32
	b.OnDisconnect(func(string) { disconnects.Add(1) })
	conn := a.to("b")
	require.NoError(t, conn.SendMessageBatch(batch(1, nil)))
	receive(t, b.batches)

	policy.Set(server, client, false)
	require.NoError(t, conn.SendMessageBatch(batch(2, nil)))
	receive(t, b.batches)
	policy.ClosePlaintext()
	require.Eventually(t, func() bool {
		return a.metric("connections", "out", "messages") == 1 && b.metric("connections", "in", "messages") == 1
	}, timeout, time.Millisecond)
	require.Zero(t, disconnects.Load())
}
