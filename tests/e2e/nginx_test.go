package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/integration"
	"github.com/flotillakv/flotilla/tests/process"
)

// TestIntegrationNginxKeepsItsNodesDuringAQuickRollingRestart runs nginx with the manual's upstream block. Plain HTTP servers stand in
// for the nodes, because real nodes may restart so slowly that nginx forgets their failures.
func TestIntegrationNginxKeepsItsNodesDuringAQuickRollingRestart(t *testing.T) {
	t.Parallel()
	nginx := integration.Installed(t, "nginx")
	page, err := os.ReadFile("../../docs/operate/load-balancers.md")
	require.NoError(t, err)
	_, upstream, _ := strings.Cut(string(page), "```nginx\n")
	upstream, _, _ = strings.Cut(upstream, "```")

	const nodes = 3
	var restarting atomic.Int64
	for n := range int64(nodes) {
		node := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
			if restarting.Load() == n+1 {
				panic(http.ErrAbortHandler) // closes the connection
			}
		}))
		t.Cleanup(node.Close)
		upstream = strings.Replace(upstream, fmt.Sprintf("n%d.example.com:7700", n+1), node.Listener.Addr().String(), 1)
	}
	home, address := process.NewHome(t), process.FreeAddress(t)
	writeIn(t, home, "nginx.conf", nginxConfig(upstream+"server { listen "+address+"; location / { proxy_pass http://flotilla; } }"))
	(&realProxy{command: []string{nginx, "-p", home.Dir, "-c", "nginx.conf", "-e", "stderr"}}).start(t, home)
	status := func() int {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+address, nil)
		require.NoError(t, err)
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return 0
		}
		defer response.Body.Close()
		return response.StatusCode
	}
	require.Eventually(t, func() bool { return status() == http.StatusOK }, time.Minute, 10*time.Millisecond)

	for n := range int64(nodes) {
		restarting.Store(n + 1)
		for range 2 * nodes { // enough for the round robin to reach each node
			require.Equal(t, http.StatusOK, status(), "while n%d restarts", n+1)
		}
	}
}
