package nodetls_test

import (
	"crypto/tls"
	"io"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/network/nodetls"
)

// accept passes a connection that starts with the given bytes to a policy.
func accept(t *testing.T, policy *nodetls.Policy, start string) (client, conn net.Conn, cfg *tls.Config) {
	t.Helper()
	client, raw := net.Pipe()
	t.Cleanup(func() { _ = client.Close() })
	go func() { _, _ = client.Write([]byte(start)) }()
	conn, cfg, err := policy.Accept(raw)
	require.NoError(t, err)
	got := make([]byte, len(start))
	_, err = io.ReadFull(conn, got)
	require.NoError(t, err)
	require.Equal(t, start, string(got))
	return client, conn, cfg
}

func TestPlaintextIsUsedOnlyWhileItIsAllowed(t *testing.T) {
	t.Parallel()
	const handshake = "\x16\x03\x01"
	server, client := &tls.Config{ServerName: "server"}, &tls.Config{ServerName: "client"}
	policy := nodetls.New(server, client)
	_, _, cfg := accept(t, policy, "flotraft")
	require.Same(t, server, cfg)
	require.Same(t, client, policy.Client())

	policy.Set(server, client, true)
	require.Nil(t, policy.Client())
	plain, _, cfg := accept(t, policy, "PRI * HTTP/2.0")
	require.Nil(t, cfg)
	_, secure, cfg := accept(t, policy, handshake)
	require.Same(t, server, cfg)

	policy.Set(server, client, false)
	_, _, cfg = accept(t, policy, "flotraft")
	require.Same(t, server, cfg)
	policy.ClosePlaintext()
	_, err := plain.Read(make([]byte, 1))
	require.ErrorIs(t, err, io.EOF)
	require.NoError(t, secure.SetDeadline(time.Time{}), "a TLS connection stays open")
}
