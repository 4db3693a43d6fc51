package e2e

import (
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

// consoleLinks matches a link to the web console, with or without color codes. It captures the address and the token.
var consoleLinks = regexp.MustCompile(`(http://[0-9.:]+)/console/(?:\x1b\[\d+m)*#token=([\w.-]+)`)

// TestDemoOnATerminal runs the demo for a user who already has a dev node.
func TestDemoOnATerminal(t *testing.T) {
	t.Parallel()
	home := process.NewHome(t)
	own := home.Dev(t, filepath.Join(home.Dir, "flotilla-data"))
	start := func(t *testing.T, variables string) (s *terminal, end func()) {
		t.Helper()
		temp := t.TempDir()
		s, ended := runScript(t, home, fmt.Sprintf(`%s TMPDIR=%q flotilla demo; echo "ended with $?"`, variables, temp))
		return s, func() {
			waitEnd(t, ended)
			requireEmpty(t, temp)
		}
	}

	t.Run("Enter goes on", func(t *testing.T) {
		t.Parallel()
		s, end := start(t, "")
		ctx := t.Context()
		s.waitFor(t, "starts with configuration")
		require.NotContains(t, s.text(), "Applications get")
		links := consoleLinks.FindAllStringSubmatch(s.text(), -1)
		client, err := flotilla.New(flotilla.Config{URL: links[0][1], APIKey: links[0][2]})
		require.NoError(t, err)
		defer client.Close()
		ns := client.Namespace("default")
		goOn := func(prompts ...string) {
			for _, prompt := range prompts {
				s.press(t, "\n")
				s.waitFor(t, prompt)
			}
		}

		goOn("continues with registration", "continues with election", "continues with scheduling", "continues with queue", " again")
		require.Contains(t, s.text(), "KILLED")
		dead, err := ns.Queue("mails/dead").Peek(ctx, 10)
		require.NoError(t, err, "the link works while the node is down")
		require.Len(t, dead, 1)
		requireOperatorsLink(t, s)

		goOn("continues with lock", "shows the summary", "stops the nodes")
		_, document, err := ns.Configs.Get(ctx, "limits", 0)
		require.NoError(t, err)
		require.EqualValues(t, 2, document.Newest)
		instances, err := ns.Registry.Resolve(ctx, "orders", nil)
		require.NoError(t, err)
		require.Len(t, instances, 2)
		leader, err := ns.Elections.Leader(ctx, "billing")
		require.NoError(t, err)
		require.Equal(t, "host-2", string(leader.Value))
		runs, err := ns.Schedules.Runs(ctx, "stock")
		require.NoError(t, err)
		require.NotEmpty(t, runs)
		lock, err := ns.Locks.Get(ctx, "invoices")
		require.NoError(t, err)
		require.Equal(t, [2]int{1, 1}, [2]int{lock.HolderCount, lock.WaiterCount})
		require.Regexp(t, "\x1b\\[3\\dm", s.text())

		s.press(t, "\n")
		end()
		s.waitFor(t, "ended with 0")
		keys, err := own.Client(t).Namespace("default").KV.Count(ctx, flotilla.AllKeys(), nil)
		require.NoError(t, err)
		require.Zero(t, keys, "the demo must not write to the user's dev node")
	})
	t.Run("Ctrl-D ends it", func(t *testing.T) {
		t.Parallel()
		s, end := start(t, "NO_COLOR=1")
		s.waitFor(t, "starting")
		s.press(t, "\x04")
		end()
		s.waitFor(t, "ended with 0")
		require.NotRegexp(t, "\x1b\\[\\d*m", s.text())
	})
	t.Run("Ctrl-C ends it, and its script", func(t *testing.T) {
		t.Parallel()
		s, end := start(t, "")
		s.waitFor(t, "starts with configuration")
		s.press(t, ctrlC)
		end()
		require.NotContains(t, s.text(), "ended with")
	})
}

// requireOperatorsLink checks that the token in the operator link grants access to the cluster view.
func requireOperatorsLink(t *testing.T, s *terminal) {
	t.Helper()
	link := consoleLinks.FindAllStringSubmatch(s.text(), 2)[1]
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, link[1]+"/flotilla.admin.v1.AdminService/GetPlacement?encoding=json&message=%7B%7D", nil)
	require.NoError(t, err)
	req.Header.Set("Authorization", "Bearer "+link[2])
	response, err := http.DefaultClient.Do(req)
	require.NoError(t, err)
	defer response.Body.Close()
	require.Equal(t, http.StatusOK, response.StatusCode)
}
