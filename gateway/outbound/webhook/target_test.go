package webhook

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func newTarget(tb testing.TB, cfg Config, address string) *Target {
	tb.Helper()
	client := NewClient(cfg)
	tb.Cleanup(client.Close)
	target, err := client.Target(TargetConfig{
		URL: address, Secrets: []string{NewSecret(), NewSecret()}, SecretHeaders: map[string]string{"Authorization": "Bearer hunter2"},
	})
	require.NoError(tb, err)
	return target
}

// pipeConn is an in-memory connection that reports a fake remote address.
type pipeConn struct {
	net.Conn
	remote string
}

func (c pipeConn) RemoteAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(c.remote))
}

// inMemory returns a configuration with in-memory connections. Each connection calls the respond function for its first request, and then
// stays silent.
func inMemory(remote string, respond func(net.Conn, *http.Request)) Config {
	return Config{Allowed: Loopback(), Dial: func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		go func() {
			if r, err := http.ReadRequest(bufio.NewReader(far)); err == nil {
				_, _ = io.Copy(io.Discard, r.Body)
				respond(far, r)
			}
		}()
		return pipeConn{near, remote}, nil
	}}
}

func TestResponses(t *testing.T) {
	const end = "\nContent-Length: 0\n\n"
	for _, c := range []struct {
		response string
		outcome  Outcome
		delay    time.Duration
		reason   string
	}{
		{"200 OK" + end, Acked, 0, "^$"},
		{"200 OK\n\nnever ends", NoResponse, 0, "timed out after 30s"},
		{"200 OK\nTransfer-Encoding: chunked\n\nbroken\r\n", NoResponse, 0, "incomplete response"},
		{"202 OK\nFlotilla-Defer-Ack: 60\n\nnever ends", Deferred, time.Minute, "^$"},
		{"202 OK\nFlotilla-Defer-Ack: 60" + end, Deferred, time.Minute, "^$"},
		{"202 OK\nFlotilla-Defer-Ack: true" + end, Failed, 0, "seconds"},
		{"503 No\nFlotilla-No-Retry: true" + end, Rejected, 0, "503"},
		{"410 No" + end, Gone, 0, "410"},
		{"429 No\nRetry-After: 99999999999999999999" + end, Throttled, DelayMax, "429"},
		{"502 No\nRetry-After: Sat, 01 Jan 2000 00:01:00 GMT" + end, Throttled, time.Minute, "502"},
		{"504 No\nRetry-After: -1" + end, Throttled, 0, "504"},
		{"500 No\nRetry-After: 2\n\nbad\x1b\ntoken hunter2\xff", Failed, 2 * time.Second, `^HTTP 500: bad token \*{7}\?$`},
		{"500 No\n\n" + strings.Repeat("x", 1<<20), Failed, 0, "^HTTP 500: x{512}$"},
		{"307 No\nLocation: /other" + end, Failed, 0, "redirects"},
		{"101 OK\nConnection: upgrade\nUpgrade: other\n\n", Failed, 0, "101"},
		{"200 OK\n", NoResponse, 0, "timed out after 30s"},
		{"200 OK\nLarge: " + strings.Repeat("x", 1<<20), NoResponse, 0, "too large"},
		{"hunter2" + end, NoResponse, 0, "invalid HTTP"},
	} {
		synctest.Test(t, func(t *testing.T) { // synctest also fails the test if a goroutine leaks
			cfg := inMemory("127.0.0.1:80", func(conn net.Conn, _ *http.Request) { fmt.Fprint(conn, "HTTP/1.1 "+c.response) })
			result := newTarget(t, cfg, "http://receiver.test/?token=hunter2").Deliver(t.Context(), "id", TestEnvelope("n", "q"))
			require.Equal(t, c.outcome, result.Outcome, result.Reason)
			require.Equal(t, c.delay, result.RetryAfter+result.Defer)
			require.Regexp(t, c.reason, result.Reason)
			require.NotContains(t, result.Reason, "hunter2")
		})
	}
}

func TestStreamedResponses(t *testing.T) {
	const last = "0\r\n\r\n"
	for _, c := range []struct {
		chunkBytes int
		end        string
		outcome    Outcome
	}{{1, last, Acked}, {1 << 20, last, Acked}, {1, "", NoResponse}, {7 << 20, last, Failed}} {
		synctest.Test(t, func(t *testing.T) {
			cfg := inMemory("127.0.0.1:80", func(conn net.Conn, _ *http.Request) {
				defer conn.Close()
				fmt.Fprint(conn, "HTTP/1.1 200 OK\nTransfer-Encoding: chunked\n\n")
				chunk := fmt.Appendf(nil, "%x\r\n%s\r\n", c.chunkBytes, make([]byte, c.chunkBytes))
				for range 10 {
					<-time.After(time.Second)
					_, _ = conn.Write(chunk)
				}
				fmt.Fprint(conn, c.end)
			})
			result := newTarget(t, cfg, "http://receiver.test").Deliver(t.Context(), "id", TestEnvelope("n", "q"))
			require.Equal(t, c.outcome, result.Outcome, result.Reason)
			require.Equal(t, 10*time.Second, result.Duration)
		})
	}
}

func TestEscapedSecretsAreMasked(t *testing.T) {
	masked := secretTexts(TargetConfig{SecretHeaders: map[string]string{"Authorization": "Basic Zq8vN2c/xLw7Rk4+Tb9aa1d="}})
	require.Equal(t, `got *******\/*******&#43;*******%3D`, excerpt([]byte(`got Zq8vN2c\/xLw7Rk4&#43;Tb9aa1d%3D`), masked))
}

func TestTLSHandshakeIsAbortedWhenRequestTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		target := newTarget(t, Config{Dial: func(context.Context, string, string) (net.Conn, error) { return near, nil }}, "https://receiver.test")
		target.timeout = time.Second
		require.Equal(t, "cannot connect: timed out", target.Deliver(t.Context(), "id", TestEnvelope("n", "q")).Reason)
		_, err := far.Read(make([]byte, 1))
		require.ErrorIs(t, err, io.EOF)
	})
}

func TestPendingDialIsCanceledOnceItsRequestUsesAnotherConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		var sockets atomic.Int32
		target := newTarget(t, Config{Allowed: Loopback(), Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
			if sockets.Add(1) == 1 {
				return near, nil
			}
			<-ctx.Done()
			sockets.Add(-1)
			return nil, ctx.Err()
		}}, "http://receiver.test")
		const requests = 5
		results := make(chan Result, requests)
		for range requests {
			go func() { results <- target.Deliver(t.Context(), "id", TestEnvelope("n", "q")) }()
		}
		synctest.Wait()
		for range requests {
			r, err := http.ReadRequest(bufio.NewReader(far))
			require.NoError(t, err)
			_, _ = io.Copy(io.Discard, r.Body)
			fmt.Fprint(far, "HTTP/1.1 204 OK\n\n")
			require.Equal(t, Acked, (<-results).Outcome)
		}
		require.EqualValues(t, 1, sockets.Load())
	})
}

func TestAddressesAreCheckedWhenDialing(t *testing.T) {
	for _, c := range [][3]string{
		{"https://receiver.test", "10.0.0.1:443", "cannot connect: the address is not public"},
		{"http://receiver.test", "1.2.3.4:80", "cannot connect: this address requires https"},
	} {
		cfg := inMemory(c[1], func(net.Conn, *http.Request) { t.Error("a request was sent") })
		result := newTarget(t, cfg, c[0]).Deliver(t.Context(), "id", TestEnvelope("n", "q"))
		require.Equal(t, Unreachable, result.Outcome)
		require.Equal(t, c[2], result.Reason)
	}
}

func TestEgressProxyMayHaveAPrivateAddress(t *testing.T) {
	requests := make(chan string, 1)
	cfg := inMemory("10.0.0.1:3128", func(conn net.Conn, r *http.Request) {
		requests <- r.Method + " " + r.Host + r.Header.Get("Authorization")
		fmt.Fprint(conn, "HTTP/1.1 403 No\n\n")
	})
	var err error
	cfg.Proxy, err = ParseProxy("http://user:password@proxy.test:3128")
	require.NoError(t, err)
	result := newTarget(t, cfg, "https://receiver.test").Deliver(t.Context(), "id", TestEnvelope("n", "q"))
	require.Equal(t, "cannot connect: the egress proxy rejected the connection", result.Reason)
	require.Equal(t, "CONNECT receiver.test:443", <-requests)
}

func TestTLS(t *testing.T) {
	requests := make(chan *http.Request, 3)
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests <- r.Clone(t.Context())
		fmt.Fprint(w, "ok")
	}))
	defer server.Close()
	cfg, envelope := Config{Allowed: Loopback(), TLS: &tls.Config{RootCAs: x509.NewCertPool()}}, TestEnvelope("n", "q")
	require.Contains(t, newTarget(t, cfg, server.URL).Deliver(t.Context(), "id", envelope).Reason, "not trusted")
	cfg.TLS.RootCAs.AddCert(server.Certificate())
	target := newTarget(t, cfg, server.URL)
	require.Equal(t, Acked, target.Deliver(t.Context(), "id", envelope).Outcome)
	header := (<-requests).Header
	require.True(t, IsDelivery(header))
	require.Len(t, strings.Fields(header.Get("Webhook-Signature")), 2)
	require.Equal(t, "Bearer hunter2", header.Get("Authorization"))

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	require.Equal(t, Canceled, target.Deliver(ctx, "id", envelope).Outcome)
}

func BenchmarkDeliver(b *testing.B) {
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer server.Close()
	target, envelope := newTarget(b, Config{Allowed: Loopback()}, server.URL), TestEnvelope("n", "q")
	envelope.Body = strings.Repeat("x", 256)
	b.ReportAllocs()
	for b.Loop() {
		require.Empty(b, target.Deliver(b.Context(), "id", envelope).Reason)
	}
}
