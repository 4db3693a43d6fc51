package gateway_test

import (
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

func (s *served) get(kv flotillav1connect.KVServiceClient) error {
	_, err := kv.Get(s.t.Context(), &flotillav1.GetRequest{Key: []byte("key")})
	return err
}

// busy opens a watch on a dedicated connection.
func (s *served) busy() *watching {
	s.t.Helper()
	w := s.watch(s.key)
	w.create(onKey("a"))
	require.Equal(s.t, "1: created @1", w.next())
	return w
}

// dial opens a connection and sends text on it.
func (s *served) dial(text string) net.Conn {
	s.t.Helper()
	conn, err := new(net.Dialer).DialContext(s.t.Context(), "tcp", strings.TrimPrefix(s.url, "http://"))
	require.NoError(s.t, err)
	s.t.Cleanup(func() { conn.Close() })
	require.NoError(s.t, conn.SetDeadline(time.Now().Add(waitMax)))
	_, err = io.WriteString(conn, text)
	require.NoError(s.t, err)
	return conn
}

// dialAndGet opens an HTTP/1 connection, and waits until a request on it has been admitted.
func (s *served) dialAndGet(path string) net.Conn {
	s.t.Helper()
	conn := s.dial("GET " + path + " HTTP/1.1\r\nHost: flotilla\r\nAuthorization: Bearer " + s.key + "\r\n\r\n")
	status := make([]byte, len("HTTP/1.1 200"))
	_, err := io.ReadFull(conn, status)
	require.NoError(s.t, err)
	require.Equal(s.t, "HTTP/1.1 200", string(status))
	return conn
}

func TestBusyConnectionsCountTowardTheLimitUntilTheyAreClosed(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	s.limit(&flotillav1.Limits{ConnectionsMax: 2})
	s.busy()
	second, third := s.dialAndGet("/v1/kv/a?watch=true"), s.kv()
	info := infoOf(t, s.get(third))
	require.Equal(t, "connections_max", info.GetMetadata()["limit"])
	require.Nil(t, info.GetRetryAfter())
	require.Equal(t, http.StatusTooManyRequests, <-s.request(t.Context(), s.key, http.MethodGet, "/v1/kv", http.NoBody), "HTTP/1 has connections too")
	require.NoError(t, second.Close())
	require.Eventually(t, func() bool { return s.get(third) == nil }, waitMax, 10*time.Millisecond)
}

func TestIdleConnectionsAreEvicted(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	s.limit(&flotillav1.Limits{ConnectionsMax: 2})
	busy, idle, fresh := s.busy(), s.dialAndGet("/v1/kv"), s.kv()
	require.Eventually(t, func() bool { return s.get(fresh) == nil }, waitMax, 50*time.Millisecond)
	_, err := io.ReadAll(idle)
	require.NoError(t, err, "the server closes the idle connection")
	_, err = fresh.Put(t.Context(), &flotillav1.PutRequest{Key: []byte("a"), Value: []byte("1")})
	require.NoError(t, err)
	require.Equal(t, "1: a=1 @2", busy.next(), "the older connection has a stream open, and stays")
}

func TestFrozenHTTP2ClientsAreDisconnected(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{PingAfter: 50 * time.Millisecond})
	const emptySettings = "\x00\x00\x00\x04\x00\x00\x00\x00\x00"
	received, err := io.ReadAll(s.dial("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + emptySettings))
	require.NoError(t, err)
	require.Contains(t, string(received), "\x00\x00\x08\x06\x00\x00\x00\x00\x00", "the header of a ping")
}
