//go:build !race

package transport

import (
	"io"
	"net"
	"os"
	"syscall"
	"unsafe"
)

// directBytesMax limits the buffer of a direct system call, because the goroutine cannot be preempted during the call.
const directBytesMax = readerBytes

// directConn reads and writes with raw system calls, which do not notify the Go scheduler. That is safe because the socket is
// non-blocking. An ordinary system call wakes the runtime's monitor thread, which then polls every 20 µs until the process is
// idle again. If that happens for each Raft heartbeat, it takes a fifth of an idle node's CPU time.
type directConn struct {
	net.Conn
	raw syscall.RawConn
}

// direct wraps a TCP connection in a directConn, and returns any other connection unchanged.
func direct(conn net.Conn) net.Conn {
	if tcp, ok := socketOf(conn); ok {
		if raw, err := tcp.SyscallConn(); err == nil {
			return &directConn{conn, raw}
		}
	}
	return conn
}

// Read implements net.Conn.
func (c *directConn) Read(b []byte) (int, error) {
	if len(b) == 0 || len(b) > directBytesMax {
		return c.Conn.Read(b)
	}
	call := directCall{trap: syscall.SYS_READ, rest: b}
	if err := c.raw.Read(call.try); err != nil {
		return 0, err
	}
	if call.errno == 0 && call.n == 0 {
		return 0, io.EOF
	}
	return call.n, c.opError("read", call.errno)
}

// Write implements net.Conn.
func (c *directConn) Write(b []byte) (int, error) {
	if len(b) == 0 || len(b) > directBytesMax {
		return c.Conn.Write(b)
	}
	call := directCall{trap: syscall.SYS_WRITE, rest: b}
	if err := c.raw.Write(call.try); err != nil {
		return call.n, err
	}
	if call.errno == 0 && call.n < len(b) {
		return call.n, io.ErrShortWrite
	}
	return call.n, c.opError("write", call.errno)
}

// opError returns the error that package net would return for errno, or nil for 0.
func (c *directConn) opError(op string, errno syscall.Errno) error {
	if errno == 0 {
		return nil
	}
	return &net.OpError{Op: op, Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: os.NewSyscallError(op, errno)}
}

// directCall is a read or write in progress.
type directCall struct {
	trap  uintptr
	rest  []byte
	n     int
	errno syscall.Errno
}

// try performs one read, or writes all remaining bytes. It returns false if it must be called again when the socket is ready.
func (c *directCall) try(fd uintptr) (done bool) {
	for {
		//nolint:gosec // the pointer and the length belong to one slice
		n, _, errno := syscall.RawSyscall(c.trap, fd, uintptr(unsafe.Pointer(&c.rest[0])), uintptr(len(c.rest)))
		switch errno {
		case 0:
			c.n, c.rest = c.n+int(n), c.rest[n:]
			if c.trap == syscall.SYS_READ || n == 0 || len(c.rest) == 0 {
				return true
			}
		case syscall.EINTR:
		case syscall.EAGAIN:
			return false
		default:
			c.errno = errno
			return true
		}
	}
}
