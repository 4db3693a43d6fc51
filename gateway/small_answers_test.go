package gateway_test

import (
	"bufio"
	"encoding/binary"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway"
	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
)

// HTTP/2 frame types and flags (RFC 9113).
const (
	frameHeaders  = 1
	frameReset    = 3
	frameSettings = 4
	flagsWhole    = 0x5 // END_HEADERS and END_STREAM
)

func frame(kind, flags byte, stream uint32, payload []byte) []byte {
	head := []byte{byte(len(payload) >> 16), byte(len(payload) >> 8), byte(len(payload)), kind, flags}
	return append(binary.BigEndian.AppendUint32(head, stream), payload...)
}

// literal encodes a header field without compression (RFC 7541, 6.2.2).
func literal(name, value string) []byte {
	field := append([]byte{0, byte(len(name))}, name...)
	if field = append(field, byte(min(len(value), 0x7f))); len(value) >= 0x7f {
		field = append(field, byte(len(value)-0x7f))
	}
	return append(field, value...)
}

// ungrateful is an HTTP/2 connection with a flow control window of zero, so the server can never send it a response body.
type ungrateful struct {
	t    *testing.T
	conn net.Conn
	from *bufio.Reader
	next uint32
}

func (s *served) connectUngrateful() *ungrateful {
	s.t.Helper()
	conn, err := fakeclock.Dial(s.t.Context(), "tcp", strings.TrimPrefix(s.url, "http://"))
	require.NoError(s.t, err)
	s.t.Cleanup(func() { _ = conn.Close() })
	noWindow := []byte{0, 4, 0, 0, 0, 0}
	_, err = conn.Write(append([]byte("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"), frame(frameSettings, 0, 0, noWindow)...))
	require.NoError(s.t, err)
	return &ungrateful{t: s.t, conn: conn, from: bufio.NewReader(conn), next: 1}
}

// ask sends the given number of read requests.
func (u *ungrateful) ask(key, path string, times int) {
	u.t.Helper()
	var frames []byte
	for range times {
		headers := append([]byte{0x82, 0x86, 0x04, byte(len(path))}, path...) // GET, http, and the path
		headers = append(headers, literal("authorization", "Bearer "+key)...)
		frames = append(frames, frame(frameHeaders, flagsWhole, u.next, headers)...)
		u.next += 2
	}
	_, err := u.conn.Write(frames)
	require.NoError(u.t, err)
}

// read reads frames for the given duration, and returns the number of streams that the server has reset.
func (u *ungrateful) read(within time.Duration) (ended int) {
	u.t.Helper()
	require.NoError(u.t, u.conn.SetReadDeadline(time.Now().Add(within)))
	for {
		var head [9]byte
		if _, err := io.ReadFull(u.from, head[:]); err != nil {
			return ended
		}
		length := int64(head[0])<<16 | int64(head[1])<<8 | int64(head[2])
		if _, err := io.CopyN(io.Discard, u.from, length); err != nil {
			return ended
		}
		if head[3] == frameReset {
			ended++
		}
	}
}

// Once a tenant has a few MB of small unread responses, the server cancels further unread responses. The unread responses do not block
// the tenant's other clients.
func TestSmallUnreadResponsesAreBounded(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		s := serve(t, gateway.Config{})
		s.put("small", strings.Repeat("x", 3000))
		protocols := new(http.Protocols)
		protocols.SetUnencryptedHTTP2(true)
		client := &http.Client{Transport: &http.Transport{Protocols: protocols, DialContext: fakeclock.Dial}}
		defer client.CloseIdleConnections()

		const connections, streams = 8, 900
		ended := 0
		for range connections {
			u := s.connectUngrateful()
			u.ask(s.key, "/v1/kv/small", streams)
			ended += u.read(time.Second)
			for range 20 {
				status, leave := s.begin(client, http.MethodGet, "/v1/kv/small", "")
				require.Equal(t, http.StatusOK, status)
				leave()
			}
		}
		// About 2,000 responses fit in the limit. The rest are cancelled, but some are cancelled only after the test has stopped
		// counting, so the check allows a wide margin.
		require.Greater(t, ended, connections*streams/4)
	})
}
