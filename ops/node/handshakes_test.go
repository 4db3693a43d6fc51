package node

import (
	"bytes"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestHandshakeWarningsAreRateLimited(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	now := time.Unix(1, 0)
	server := (&handshakeLog{log: slog.New(slog.NewTextHandler(&out, nil)), now: func() time.Time { return now }}).errorLog()
	server.Print("http: TLS handshake error from 192.0.2.1:1: EOF")
	server.Print("http: TLS handshake error from 192.0.2.1:1: read tcp 192.0.2.2:2->192.0.2.1:1: read: connection reset by peer")
	server.Print("http: superfluous response.WriteHeader call")
	require.Empty(t, out.String(), "health checks and other errors are not warnings")

	const failure = "http: TLS handshake error from [2001:db8::1]:2: remote error: tls: bad certificate"
	for range 100 {
		server.Print(failure)
	}
	now = now.Add(handshakeLogEvery)
	server.Print(failure)
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	require.Len(t, lines, 2)
	require.Contains(t, lines[1], `level=WARN msg="TLS handshake failed" client=[2001:db8::1]:2 err="remote error: tls: bad certificate" suppressed=99`)
}

func TestClientsThatHangUpAfterTheHandshakeAreLogged(t *testing.T) {
	t.Parallel()
	for _, protocol := range []string{"h2", "http/1.1"} {
		var out bytes.Buffer
		handshakes := &handshakeLog{log: slog.New(slog.NewTextHandler(&out, nil)), now: func() time.Time { return time.Unix(1, 0) }}
		hook, closed := handshakes.connState(), make(chan struct{}, 2)
		server := httptest.NewUnstartedServer(http.NotFoundHandler())
		server.EnableHTTP2, server.Config.ErrorLog = protocol == "h2", handshakes.errorLog()
		server.Config.ConnState = func(conn net.Conn, state http.ConnState) {
			if hook(conn, state); state == http.StateClosed {
				closed <- struct{}{}
			}
		}
		server.StartTLS()
		t.Cleanup(server.Close)

		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, server.URL, http.NoBody)
		require.NoError(t, err)
		request.Close = true
		response, err := server.Client().Do(request)
		require.NoError(t, err)
		require.NoError(t, response.Body.Close())
		<-closed
		require.Empty(t, out.String(), protocol)

		transport, _ := server.Client().Transport.(*http.Transport)
		dialer := tls.Dialer{Config: &tls.Config{RootCAs: transport.TLSClientConfig.RootCAs, NextProtos: []string{protocol}, MinVersion: tls.VersionTLS13}}
		conn, err := dialer.DialContext(t.Context(), "tcp", server.Listener.Addr().String())
		require.NoError(t, err)
		require.NoError(t, conn.Close())
		<-closed
		require.Contains(t, out.String(), reasonAbandoned, protocol)
	}
}
