package peer

import (
	"cmp"
	"context"
	"net"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/flotillakv/flotilla/internal/network/nodetls"
	"github.com/flotillakv/flotilla/internal/network/revocation"
)

// nodeCredentials secures each connection as the policy says at that moment. The embedded credentials are those for plaintext.
type nodeCredentials struct {
	credentials.TransportCredentials
	policy      *nodetls.Policy
	revocations *revocation.Guard
}

// ServerCredentials returns the credentials of a gRPC server on the peer port.
func ServerCredentials(policy *nodetls.Policy) credentials.TransportCredentials {
	return nodeCredentials{TransportCredentials: insecure.NewCredentials(), policy: policy}
}

// hostConn is a connection together with the host name that was dialed.
type hostConn struct {
	net.Conn
	host string
}

// ClientHandshake implements credentials.TransportCredentials. It verifies the server's certificate against the host that was
// dialed. By default, gRPC would verify it against the dial target, which is the node ID.
func (c nodeCredentials) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	if named, ok := raw.(hostConn); ok {
		authority, raw = named.host, named.Conn
	}
	cfg := c.policy.Client()
	if cfg == nil {
		return c.TransportCredentials.ClientHandshake(ctx, authority, raw)
	}
	return credentials.NewTLS(c.revocations.Bind(cfg, raw)).ClientHandshake(ctx, cmp.Or(cfg.ServerName, authority), raw)
}

// ServerHandshake implements credentials.TransportCredentials.
func (c nodeCredentials) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, cfg, err := c.policy.Accept(raw)
	if err != nil {
		return nil, nil, err
	}
	if cfg == nil {
		return c.TransportCredentials.ServerHandshake(conn)
	}
	return credentials.NewTLS(cfg).ServerHandshake(conn)
}

// Clone implements credentials.TransportCredentials.
func (c nodeCredentials) Clone() credentials.TransportCredentials { return c }
