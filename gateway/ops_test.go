package gateway_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
)

// wellNode is a healthy fake node.
type wellNode struct{}

func (wellNode) Ready() error  { return nil }
func (wellNode) Status() any   { return nil }
func (wellNode) CutOff() error { return nil }

func (wellNode) Inspect(context.Context, uint32) map[string][]byte { return nil }

func TestOperatorPortValidatesQueryParameters(t *testing.T) {
	t.Parallel()
	ops := gateway.OpsHandler(wellNode{}, prometheus.NewRegistry(), http.NotFoundHandler(), intercept.Proxies{})
	for path, want := range map[string]int{
		"/healthz?anything":                           http.StatusOK, // this endpoint ignores its query
		"/metrics":                                    http.StatusOK,
		"/metrics?name[]=a&name[]=b":                  http.StatusOK,
		"/metrics?name[]=a;b":                         http.StatusBadRequest,
		"/debug/pprof/goroutine?debug=1":              http.StatusOK,
		"/debug/pprof/goroutine?debug=yes":            http.StatusBadRequest,
		"/debug/pprof/profile?seconds=1s":             http.StatusBadRequest,
		"/debug/pprof/profile?seconds=":               http.StatusBadRequest,
		"/debug/pprof/trace?seconds=1&seconds=2":      http.StatusBadRequest,
		"/flotilla.admin.v1.AdminService/X?message=%": http.StatusBadRequest,
	} {
		request := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", http.NoBody)
		request.RemoteAddr = "127.0.0.1:4000"
		request.URL.Path, request.URL.RawQuery, _ = strings.Cut(path, "?")
		answer := httptest.NewRecorder()
		ops.ServeHTTP(answer, request)
		require.Equal(t, want, answer.Code, "%s: %s", path, answer.Body)
	}
}

func TestProfilingEndpointsAcceptOnlyLoopbackClients(t *testing.T) {
	t.Parallel()
	proxies, err := intercept.ParseProxies([]string{"10.0.0.0/8", "127.0.0.1"})
	require.NoError(t, err)
	ops := gateway.OpsHandler(wellNode{}, prometheus.NewRegistry(), http.NotFoundHandler(), proxies)
	for name, test := range map[string]struct {
		peer, forwarded string
		want            int
	}{
		"loopback":                         {"127.0.0.1:4000", "", http.StatusOK},
		"IPv6 loopback":                    {"[::1]:4000", "", http.StatusOK},
		"a remote client":                  {"192.0.2.1:4000", "", http.StatusForbidden},
		"a remote client claims loopback":  {"192.0.2.1:4000", "127.0.0.1", http.StatusForbidden},
		"a proxy":                          {"10.0.0.1:4000", "", http.StatusForbidden},
		"a proxy forwards a remote client": {"10.0.0.1:4000", "192.0.2.1", http.StatusForbidden},
		"a proxy forwards loopback":        {"10.0.0.1:4000", "127.0.0.1", http.StatusForbidden},
		"forwarded loopback with a port":   {"10.0.0.1:4000", "127.0.0.1:80", http.StatusForbidden},
		"forwarded IPv6 loopback":          {"10.0.0.1:4000", "::1", http.StatusForbidden},
		"forwarded IPv6 with a port":       {"10.0.0.1:4000", "[::1]:80", http.StatusForbidden},
		"a local proxy forwards loopback":  {"127.0.0.1:4000", "127.0.0.1", http.StatusForbidden},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			request := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/debug/pprof/cmdline", http.NoBody)
			request.RemoteAddr = test.peer
			if test.forwarded != "" {
				request.Header.Set(intercept.ForwardedFor, test.forwarded)
			}
			answer := httptest.NewRecorder()
			ops.ServeHTTP(answer, request)
			require.Equal(t, test.want, answer.Code)
		})
	}
}

// TestGRPCHealthMatchesNodeHealth covers the operator port and the API port.
func TestGRPCHealthMatchesNodeHealth(t *testing.T) {
	t.Parallel()
	var why atomic.Pointer[error]
	ready := func() error {
		if err := why.Load(); err != nil {
			return *err
		}
		return nil
	}
	s := serve(t, gateway.Config{Ready: ready})
	ops := httptest.NewServer(gateway.OpsHandler(node{ready: ready}, prometheus.NewRegistry(), http.NotFoundHandler(), intercept.Proxies{}))
	defer ops.Close()
	ask := func(url, service string) string {
		t.Helper()
		request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url+"/grpc.health.v1.Health/Check", strings.NewReader(`{"service": "`+service+`"}`))
		require.NoError(t, err)
		request.Header.Set("Content-Type", "application/json")
		response, err := http.DefaultClient.Do(request)
		require.NoError(t, err)
		defer response.Body.Close()
		text, err := io.ReadAll(response.Body)
		require.NoError(t, err)
		return strings.ReplaceAll(string(text), " ", "")
	}
	for _, url := range []string{s.url, ops.URL} {
		why.Store(nil)
		require.JSONEq(t, `{"status":"SERVING_STATUS_SERVING"}`, ask(url, ""))
		require.JSONEq(t, `{"status":"SERVING_STATUS_SERVING"}`, ask(url, "flotilla.v1.ConfigService"))
		require.Contains(t, ask(url, "nonsense"), "not_found")
		require.Contains(t, ask(url, strings.Repeat("x", 10_000)), "resource_exhausted")
		why.Store(new(errors.New("the disk is nearly full")))
		require.JSONEq(t, `{"status":"SERVING_STATUS_NOT_SERVING"}`, ask(url, ""))
	}
}

// node is a fake node with configurable readiness.
type node struct {
	wellNode
	ready func() error
}

func (n node) Ready() error { return n.ready() }

func TestNodeInspectionEndpointAcceptsOnlyLoopbackClients(t *testing.T) {
	t.Parallel()
	ops := gateway.OpsHandler(wellNode{}, prometheus.NewRegistry(), http.NotFoundHandler(), intercept.Proxies{})
	for peer, want := range map[string]int{"127.0.0.1:4000": http.StatusOK, "192.0.2.1:4000": http.StatusForbidden} {
		request, answer := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/debug/inspect", http.NoBody), httptest.NewRecorder()
		request.RemoteAddr = peer
		ops.ServeHTTP(answer, request)
		require.Equal(t, want, answer.Code, peer)
	}
}
