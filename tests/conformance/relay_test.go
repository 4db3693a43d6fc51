package conformance

import (
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
)

// relay is a TCP proxy that provides a stable address across node restarts. The node picks a free port at each start, because another
// process may have taken its old port.
type relay struct {
	listener net.Listener
	target   atomic.Pointer[string]
}

// newRelay listens until the test ends.
func newRelay(t *testing.T) *relay {
	t.Helper()
	var lc net.ListenConfig
	listener, err := lc.Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	r := &relay{listener: listener}
	t.Cleanup(func() { _ = listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go r.serve(conn)
		}
	}()
	return r
}

// lead routes new connections to the given node. Existing connections stay open until their node exits.
func (r *relay) lead(url string) {
	_, address, _ := strings.Cut(url, "://")
	r.target.Store(&address)
}

func (r *relay) serve(conn net.Conn) {
	defer conn.Close()
	target := r.target.Load()
	if target == nil {
		return
	}
	var d net.Dialer
	node, err := d.Dial("tcp", *target)
	if err != nil {
		return // the node is down
	}
	defer node.Close()
	ended := make(chan struct{}, 2)
	for _, pair := range [][2]net.Conn{{conn, node}, {node, conn}} {
		go func() {
			_, _ = io.Copy(pair[0], pair[1]) // errors are treated like EOF
			ended <- struct{}{}
		}()
	}
	<-ended
	_, _ = conn.Close(), node.Close()
	<-ended
}
