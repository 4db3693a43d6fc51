package transport

import (
	"context"
	"net"
)

// OpenLink performs the handshake for a link connection, which is a connection to a node's Raft port whose bytes the transport
// does not interpret. The given connection must already be connected to that port. The other node passes its end of the
// connection to Config.ServeLink. OpenLink uses only the IDs, TLS and Revocations from cfg. If it returns an error, the
// caller must close the connection.
func OpenLink(ctx context.Context, cfg Config, raw net.Conn, node, address string) (net.Conn, error) {
	tune(raw)
	t := &Transport{cfg: cfg}
	return t.introduce(ctx, direct(raw), address, hello{kind: kindLink, cluster: cfg.ClusterID, from: cfg.NodeID, to: node})
}

// socketOf returns the TCP socket of a connection. Config.Dial may return a wrapper with an Unwrap method, provided
// that it passes reads and writes through unchanged.
func socketOf(conn net.Conn) (*net.TCPConn, bool) {
	if wrapper, ok := conn.(interface{ Unwrap() net.Conn }); ok {
		conn = wrapper.Unwrap()
	}
	tcp, ok := conn.(*net.TCPConn)
	return tcp, ok
}
