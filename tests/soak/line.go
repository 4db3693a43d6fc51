package soak

import (
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
)

// A line is a TCP proxy between an application and the server. While it is cut, it silently blocks all traffic.
type line struct {
	address string
	target  string
	// opened counts the accepted connections.
	opened atomic.Int64
	// goroutines counts the goroutines that serve open connections.
	goroutines atomic.Int64

	mu    sync.Mutex
	whole chan struct{} // closed while traffic may pass; cut replaces it with an open channel
}

func newLine(t *testing.T, target string) *line {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	l := &line{address: listener.Addr().String(), target: target, whole: make(chan struct{})}
	close(l.whole)
	ctx, cancel := context.WithCancel(context.Background())
	var carrying sync.WaitGroup
	carrying.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			l.opened.Add(1)
			carrying.Go(func() { l.carry(ctx, conn) })
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		cancel()
		carrying.Wait()
	})
	return l
}

// cut blocks the traffic until mend is called.
func (l *line) cut() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.whole = make(chan struct{})
}

func (l *line) mend() {
	l.mu.Lock()
	defer l.mu.Unlock()
	close(l.whole)
}

// pass waits until the line is no longer cut. It returns false if ctx is done first.
func (l *line) pass(ctx context.Context) bool {
	l.mu.Lock()
	whole := l.whole
	l.mu.Unlock()
	select {
	case <-whole:
		return true
	case <-ctx.Done():
		return false
	}
}

// carry relays a connection in both directions until either side closes it.
func (l *line) carry(ctx context.Context, near net.Conn) {
	defer near.Close()
	if !l.pass(ctx) {
		return
	}
	far, err := new(net.Dialer).DialContext(ctx, "tcp", l.target)
	if err != nil {
		return // closes the client's connection, because the server is unreachable
	}
	defer far.Close()
	stop := context.AfterFunc(ctx, func() { _, _ = near.Close(), far.Close() })
	defer stop()
	const goroutines = 3 // this goroutine, plus one per direction
	l.goroutines.Add(goroutines)
	defer l.goroutines.Add(-goroutines)
	ended := make(chan struct{}, 2)
	pump := func(to io.Writer, from io.Reader) {
		defer func() { ended <- struct{}{} }()
		buffer := make([]byte, 32<<10)
		for {
			n, err := from.Read(buffer)
			if n > 0 && l.pass(ctx) {
				if _, err := to.Write(buffer[:n]); err != nil {
					return
				}
			}
			if err != nil {
				return
			}
		}
	}
	go pump(far, near)
	go pump(near, far)
	<-ended
	_, _ = near.Close(), far.Close()
	<-ended
}
