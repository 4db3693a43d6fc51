package cli

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
)

func TestStatusChoosesAWorkingEndpoint(t *testing.T) {
	t.Parallel()
	// serve starts a node that returns the given status at /status/cluster, and hangs on all other requests. If that status is empty,
	// every request hangs.
	serve := func(status string) string {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if _, _ = io.Copy(io.Discard, r.Body); status == "" || r.URL.Path != "/status/cluster" {
				<-r.Context().Done()
			}
			fmt.Fprint(w, status)
		}))
		t.Cleanup(node.Close)
		return node.URL
	}
	run := func(urls string, args ...string) (code int, printed string) {
		var out bytes.Buffer
		token := func(name string) (string, bool) {
			value, ok := map[string]string{"FLOTILLA_OPERATOR_TOKEN": "flo_test"}[name]
			return value, ok
		}
		return Main(t.Context(), &Env{In: strings.NewReader(""), Out: &out, Err: &out, LookupEnv: token}, append(args, "--ops-url", urls)), out.String()
	}
	frozen, other := serve(""), serve("{}")
	cutOff := serve(`{"verdict": "critical", "nodes": [{"name": "n1", "reachable": true}, {}, {}]}`)
	working := serve(`{"verdict": "degraded", "problems": [{"summary": "\u001b[2J"}, {}, {}, {}, {}, {}, {}, {}], "summaries": [{}, {}, {}, {}, {}, {}],
		"nodes": [{"name": "n1", "ok_to_stop": true}, {"reachable": true}, {"reachable": true}]}`)
	all := strings.Join([]string{frozen, other, cutOff, working}, ",")

	code, printed := run(all, "status")
	require.Equal(t, exit.Failed, code)
	note, screen, _ := strings.Cut(printed, "\n")
	require.Contains(t, note, "affected namespaces are not shown")
	require.Contains(t, screen, "DEGRADED")
	require.NotContains(t, screen, "\x1b")
	require.LessOrEqual(t, strings.Count(screen, "\n"), 24)

	untrusted := httptest.NewTLSServer(http.NotFoundHandler())
	defer untrusted.Close()
	_, printed = run(untrusted.URL, "status")
	require.Contains(t, printed, "--ca-file")
	require.NotContains(t, printed, "CRITICAL")

	for urls, want := range map[string]int{all: exit.OK, cutOff: exit.TryAgain, other: exit.Failed} {
		code, printed = run(urls, "node", "ok-to-stop", "n1")
		require.Equal(t, want, code, printed)
	}
}
