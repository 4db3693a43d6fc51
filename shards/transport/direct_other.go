//go:build !linux || race

package transport

import "net"

// direct returns conn unchanged. The race detector needs ordinary system calls to see that a write precedes its read.
func direct(conn net.Conn) net.Conn { return conn }
