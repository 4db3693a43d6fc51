package cli

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
)

func TestNodeReadyCommandReportsWhyTheNodeIsNotReady(t *testing.T) {
	t.Parallel()
	var refusals atomic.Int32
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path != "/readyz":
			http.NotFound(w, r)
		case refusals.Add(-1) >= 0:
			http.Error(w, "n2: connection refused", http.StatusServiceUnavailable)
		}
	}))
	defer node.Close()
	ready := func(url string, flags ...string) (code int, told string) {
		var out, said bytes.Buffer
		env := &Env{In: strings.NewReader(""), Out: &out, Err: &said, LookupEnv: func(string) (string, bool) { return "", false }}
		return Main(t.Context(), env, append([]string{"node", "ready", "--ops-url", url}, flags...)), said.String()
	}
	refusals.Store(4)
	code, told := ready(node.URL)
	require.Equal(t, exit.TryAgain, code)
	require.Equal(t, "flotilla: the node is not ready: n2: connection refused\n", told)
	code, told = ready(node.URL, "--wait", "1h")
	require.Equal(t, exit.OK, code)
	require.Equal(t, 1, strings.Count(told, "waiting: the node is not ready: n2: connection refused"), told)

	code, _ = ready(node.URL+"/other", "--wait", "1h")
	require.Equal(t, exit.BadUsage, code, "a wrong URL fails without waiting")
	node.Close()
	code, told = ready(node.URL, "--wait", "1ms")
	require.Equal(t, exit.TryAgain, code)
	require.Contains(t, told, "the node is not responding")
}

// The address is right in this case, so the error must not advise changing it.
func TestStatusCommandsReportThatTheNodeMayBeStarting(t *testing.T) {
	t.Parallel()
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) }))
	defer node.Close()
	var out, stderr bytes.Buffer
	env := &Env{In: strings.NewReader(""), Out: &out, Err: &stderr, LookupEnv: func(string) (string, bool) { return "", false }}
	require.NotEqual(t, exit.OK, Main(t.Context(), env, []string{"node", "list", "--ops-url", node.URL}))
	require.Contains(t, stderr.String(), "the node may still be starting")
	require.NotContains(t, stderr.String(), "set --ops-url")
}
