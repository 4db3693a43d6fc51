package flotilla_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// balancedService registers an instance that echoes requests, and the given dead ones, which are in the caller's zone. dialDead
// decides what connecting to those does. It returns a function that makes a call.
func balancedService(t *testing.T, namespace string, dead int, dialDead func() error) (call func()) {
	t.Helper()
	ns := wholeNamespace(namespace)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, r.Body) }))
	t.Cleanup(server.Close)
	live, _ := server.Listener.Addr().(*net.TCPAddr)
	instances := []flotilla.Instance{{Service: "orders", Address: "127.0.0.1", Port: live.Port, Zone: "other"}}
	for i := range dead {
		instances = append(instances, flotilla.Instance{Service: "orders", Address: "127.0.0.1", Port: 1 + i, Zone: "own"})
	}
	for _, i := range instances {
		_, err := ns.Registry.Register(t.Context(), i, nil)
		require.NoError(t, err)
	}
	dialer := &net.Dialer{ControlContext: func(_ context.Context, _, address string, _ syscall.RawConn) error {
		if address == live.String() {
			return nil
		}
		return dialDead()
	}}
	base := &http.Transport{DialContext: dialer.DialContext}
	t.Cleanup(base.CloseIdleConnections)
	transport := ns.Registry.Transport(&flotilla.TransportOptions{Zone: "own", Base: base})
	t.Cleanup(transport.Close)
	return func() {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://orders/", strings.NewReader("hello"))
		require.NoError(t, err)
		response, err := transport.RoundTrip(request)
		require.NoError(t, err)
		body, err := io.ReadAll(response.Body)
		require.NoError(t, errors.Join(err, response.Body.Close()))
		require.Equal(t, "hello", string(body))
	}
}

func TestTransportLeavesADeadZone(t *testing.T) {
	var dials atomic.Int64
	call := balancedService(t, "dead-zone", 4, func() error {
		dials.Add(1)
		return syscall.ECONNREFUSED
	})
	for range 200 {
		call()
	}
	require.GreaterOrEqual(t, dials.Load(), int64(4))
	require.Less(t, dials.Load(), int64(40), "it remembers the failures")
}

func TestTransportDoesNotWaitForASilentInstance(t *testing.T) {
	var dials atomic.Int64
	call := balancedService(t, "silent-instance", 1, func() error {
		dials.Add(1)
		<-t.Context().Done()
		return syscall.ETIMEDOUT
	})
	for range 20 {
		call()
	}
	require.Positive(t, dials.Load())
}

func TestTransportDoesNotEjectAnInstanceForTheCallersMistake(t *testing.T) {
	ns := wholeNamespace("expired-deadline")
	for _, zone := range []string{"own", "other"} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Zone", zone) }))
		t.Cleanup(server.Close)
		address, _ := server.Listener.Addr().(*net.TCPAddr)
		_, err := ns.Registry.Register(t.Context(), flotilla.Instance{Service: "orders", Address: "127.0.0.1", Port: address.Port, Zone: zone}, nil)
		require.NoError(t, err)
	}
	transport := ns.Registry.Transport(&flotilla.TransportOptions{Zone: "own"})
	t.Cleanup(transport.Close)
	call := func(ctx context.Context, header string) (zone string, err error) {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://orders/", http.NoBody)
		require.NoError(t, err)
		request.Header.Set(header, "1")
		response, err := transport.RoundTrip(request)
		if err != nil {
			return "", err
		}
		return response.Header.Get("Zone"), response.Body.Close()
	}
	expired, cancel := context.WithDeadline(t.Context(), time.Time{})
	defer cancel()
	for range 50 {
		zone, err := call(t.Context(), "Valid")
		require.NoError(t, err)
		require.Equal(t, "own", zone)
		_, err = call(expired, "Valid")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		_, err = call(t.Context(), "not valid")
		require.ErrorContains(t, err, "invalid header")
	}
}
