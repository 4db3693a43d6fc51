//go:build !linux

package transport

import (
	"net"
	"time"
)

// boundUnacked does nothing on systems without TCP_USER_TIMEOUT. They rely on read and write deadlines instead.
func boundUnacked(*net.TCPConn, time.Duration) {}
