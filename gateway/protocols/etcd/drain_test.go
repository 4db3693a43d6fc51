package etcd

import (
	"bytes"
	"net"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/net/http2"
)

type recordingConn struct {
	net.Conn
	written []byte
}

func (c *recordingConn) Write(p []byte) (int, error) {
	c.written = append(c.written, p...)
	return len(p), nil
}

func TestGoAwayFrameIsInsertedAtTheNextAllowedFrameBoundary(t *testing.T) {
	t.Parallel()
	var frames, goAway bytes.Buffer
	require.NoError(t, http2.NewFramer(&goAway, nil).WriteGoAway(1<<31-1, http2.ErrCodeNo, nil))
	framer := http2.NewFramer(&frames, nil)
	var allowed []int
	allowedAfter := func(err error) {
		require.NoError(t, err)
		allowed = append(allowed, frames.Len())
	}
	allowedAfter(framer.WriteSettings())
	require.NoError(t, framer.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: []byte("a")}))
	require.NoError(t, framer.WriteContinuation(1, false, []byte("b")))
	allowedAfter(framer.WriteContinuation(1, true, []byte("c")))
	allowedAfter(framer.WriteData(1, false, make([]byte, 300)))
	allowedAfter(framer.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: []byte("d"), EndHeaders: true}))

	all := frames.Bytes()
	for split := range len(all) + 1 {
		socket := new(recordingConn)
		conn := &drainableConn{Conn: socket}
		for _, part := range [][]byte{all[:split], all[split:]} {
			n, err := conn.Write(part)
			require.NoError(t, err)
			require.Len(t, part, n)
			conn.pending.Store(true)
		}
		next, _ := slices.BinarySearch(allowed, split)
		require.Equal(t, slices.Concat(all[:allowed[next]], goAway.Bytes(), all[allowed[next]:]), socket.written, "after %d bytes", split)
	}
}
