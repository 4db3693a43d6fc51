package connections_test

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/pipeline/peer"
	"github.com/flotillakv/flotilla/internal/network/nodetls"
	"github.com/flotillakv/flotilla/internal/network/revocation"
	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/shards/raft/transport"
)

// A node whose certificate was revoked cannot be trusted to close its incoming connections. The nodes that opened those connections must
// close them.
func TestNodeClosesItsConnectionsToAPeerWithARevokedCertificate(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		f := newFixture(t, nil)
		var revoked atomic.Bool
		guard := revocation.NewGuard(func(string) bool { return revoked.Load() })
		server := &tls.Config{Certificates: []tls.Certificate{*f.load(f.ca.Node("n2", []string{"127.0.0.1"}, day))}, NextProtos: []string{"h2", "flotilla-raft/1"}}
		listener, err := fakeclock.Listen(t.Context())
		require.NoError(t, err)
		defer listener.Close()
		address := listener.Addr().String()
		for port, open := range map[string]func(context.Context, net.Conn) (net.Conn, error){
			"peer": func(ctx context.Context, raw net.Conn) (net.Conn, error) {
				return peer.OpenLink(ctx, peer.PoolConfig{TLS: nodetls.New(nil, f.clientTLS()), Revocations: guard}, raw, "n2", address)
			},
			"raft": func(ctx context.Context, raw net.Conn) (net.Conn, error) {
				return transport.OpenLink(ctx, transport.Config{NodeID: "n1", ClusterID: "c", TLS: nodetls.New(nil, f.clientTLS()), Revocations: guard}, raw, "n2", address)
			},
		} {
			accept := func() *tls.Conn {
				go func() {
					if raw, err := fakeclock.Dial(t.Context(), "tcp", address); err == nil {
						_, _ = open(t.Context(), raw) // the server never responds
						_ = raw.Close()
					}
				}()
				raw, err := listener.Accept()
				require.NoError(t, err)
				t.Cleanup(func() { _ = raw.Close() })
				return tls.Server(raw, server)
			}
			revoked.Store(false)
			conn := accept()
			require.NoError(t, conn.HandshakeContext(t.Context()), port)
			runtime.GC() // the guard's weak pointer to the connection must survive a collection
			began := time.Now()
			revoked.Store(true)
			guard.CloseRevoked()
			_, _ = io.Copy(io.Discard, conn)
			require.Less(t, time.Since(began), time.Second, port)
			require.Error(t, accept().HandshakeContext(t.Context()), port)
		}
	})
}
