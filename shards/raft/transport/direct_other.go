//go:build !linux || race

package transport

import "net"

// direct returns conn unchanged in this build. Bypassing the Go scheduler is supported only on Linux, and only without the
// race detector, which needs ordinary system calls to see that a write precedes its read.
func direct(conn net.Conn) net.Conn { return conn }
