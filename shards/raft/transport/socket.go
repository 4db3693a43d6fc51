package transport

import (
	"net"
	"time"
)

// A machine that has failed does not close its connections, so TCP keepalives are needed to detect it.
const (
	keepAliveIdle     = 10 * time.Second
	keepAliveInterval = 5 * time.Second
	keepAliveCount    = 3
	// unackedMax is how long sent data may stay unacknowledged before the connection is closed. Without this limit, the kernel
	// retransmits for 15 minutes at growing intervals, and a repaired network stays unused until the next retransmission.
	unackedMax = 10 * time.Second
)

// tune sets the socket options that detect a dead connection. It ignores options that the kernel rejects.
func tune(conn net.Conn) {
	tcp, ok := socketOf(conn)
	if !ok {
		return
	}
	_ = tcp.SetKeepAliveConfig(net.KeepAliveConfig{
		Enable: true, Idle: keepAliveIdle, Interval: keepAliveInterval, Count: keepAliveCount,
	})
	boundUnacked(tcp, unackedMax)
}
