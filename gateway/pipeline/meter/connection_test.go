package meter_test

import (
	"io"
	"net"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
)

// countedReads counts the calls to Read.
type countedReads struct {
	net.Conn
	from  io.Reader
	reads int
}

func (c *countedReads) Read(p []byte) (int, error) {
	c.reads++
	return c.from.Read(p)
}

func (c *countedReads) RemoteAddr() net.Addr {
	return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 7}
}

// accepting is a listener that always returns the same connection.
type accepting struct {
	net.Listener
	conn net.Conn
}

func (a accepting) Accept() (net.Conn, error) { return a.conn, nil }

// Reading a frame's header and then its payload takes only one read from the socket.
func TestFrameNeedsOneSocketRead(t *testing.T) {
	t.Parallel()
	const frame = "123456789and what it holds"
	long := strings.Repeat("x", 5000)
	raw := &countedReads{from: io.MultiReader(strings.NewReader(frame), strings.NewReader(long))}
	conn, err := meter.Listener(accepting{conn: raw}).Accept()
	require.NoError(t, err)
	require.Equal(t, "127.0.0.1:7", conn.RemoteAddr().String())

	read := make([]byte, len(frame))
	for _, part := range [][]byte{read[:9], read[9:]} {
		_, err := io.ReadFull(conn, part)
		require.NoError(t, err)
	}
	require.Equal(t, frame, string(read))
	require.Equal(t, 1, raw.reads)

	rest, err := io.ReadAll(conn)
	require.NoError(t, err)
	require.Equal(t, long, string(rest))
	n, err := conn.Read(nil)
	require.Zero(t, n)
	require.ErrorIs(t, err, io.EOF)
}
