package split_test

import (
	"io"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/flotillakv/flotilla/gateway/protocols/etcd/split"
)

// serve serves gRPC health checks and a page until the end of the test.
func serve(t *testing.T, headerTimeout time.Duration) (address string) {
	t.Helper()
	s := split.New(t.Context(), nil)
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	rpc := grpc.NewServer(grpc.Creds(s))
	grpc_health_v1.RegisterHealthServer(rpc, health.NewServer())
	pages := &http.Server{ReadHeaderTimeout: headerTimeout, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "a page") })}
	var serving sync.WaitGroup
	serving.Go(func() { _ = rpc.Serve(s.Listener(listener)) })
	serving.Go(func() { _ = pages.Serve(s.Others()) })
	t.Cleanup(func() {
		rpc.Stop()
		_ = pages.Close()
		serving.Wait()
	})
	return listener.Addr().String()
}

func TestGRPCAndHTTPShareAPort(t *testing.T) {
	t.Parallel()
	address := serve(t, time.Minute)
	conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	healthy, err := grpc_health_v1.NewHealthClient(conn).Check(t.Context(), new(grpc_health_v1.HealthCheckRequest))
	require.NoError(t, err)
	require.Equal(t, grpc_health_v1.HealthCheckResponse_SERVING, healthy.GetStatus())
	response, err := http.Get("http://" + address)
	require.NoError(t, err)
	text, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	require.NoError(t, response.Body.Close())
	require.Equal(t, "a page", string(text))
}

// gRPC sets its own deadline on a connection before the connection is handed to the HTTP server. gRPC must not clear the HTTP
// server's deadline afterwards.
func TestHTTPDeadlineSurvivesTheHandoverFromGRPC(t *testing.T) {
	t.Parallel()
	address := serve(t, 50*time.Millisecond)
	conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", address)
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	_, err = io.WriteString(conn, "GET / HTTP/1.1\r\n") // the request stays incomplete
	require.NoError(t, err)
	require.NoError(t, conn.SetReadDeadline(time.Now().Add(20*time.Second)))
	_, err = io.ReadAll(conn)
	require.NoError(t, err, "the server closes it")
}
