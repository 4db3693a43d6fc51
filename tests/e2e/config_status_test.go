package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// watcherCounts are the counts of a flotilla.ConfigStatus.
type watcherCounts struct{ confirmed, rejected, pending, lost, unknown int }

// awaitWatchers waits until the document "app" has these watchers.
func awaitWatchers(t *testing.T, configs *flotilla.Configs, want watcherCounts) *flotilla.ConfigStatus {
	t.Helper()
	deadline, poll := time.Now().Add(time.Minute), time.NewTicker(20*time.Millisecond)
	defer poll.Stop()
	for ; ; <-poll.C {
		s, err := configs.Status(t.Context(), "app")
		require.NoError(t, err)
		if got := (watcherCounts{s.Confirmed, s.Rejected, s.Pending, s.Lost, s.Unknown}); got == want || time.Now().After(deadline) {
			require.Equal(t, want, got)
			return s
		}
	}
}

// watchUpTo watches the document "app", and rejects numbers above a limit.
func watchUpTo(t *testing.T, configs *flotilla.Configs, subject string, limit int) *flotilla.Watched[int] {
	t.Helper()
	w, err := flotilla.Watch(t.Context(), configs, "app", &flotilla.WatchConfigOptions[int]{
		Subject: subject,
		Check: func(n int) error {
			if n > limit {
				return errors.New("too \x1b[2Jhigh \xff")
			}
			return nil
		},
	})
	require.NoError(t, err)
	t.Cleanup(w.Close)
	return w
}

func publishApp(t *testing.T, home *process.Home, body string, flags ...string) process.Result {
	t.Helper()
	return home.RunWithInput(t, body, append([]string{"config", "publish", "app", "-"}, flags...)...)
}

func requireResult(t *testing.T, got process.Result, code int, stderr string) {
	t.Helper()
	require.Equal(t, code, got.Code, got.Stderr)
	require.Contains(t, got.Stderr, stderr)
}

func TestConfigRolloutWaitsForTheWatchersOfAllNodes(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := process.NewCluster(t, 3)
		c.WaitReplicated(t, 0, 3, time.Minute)
		home := c.Home.With("FLOTILLA_API_URL="+c.Info.APIURL, "FLOTILLA_API_KEY="+c.Info.APIKey)
		var nodes []*flotilla.Configs
		for i := range 3 {
			nodes = append(nodes, c.Client(t, i).Namespace("default").Configs)
		}
		requireResult(t, publishApp(t, home, "1", "--wait"), 1, "no client confirmed it")
		var watchers []*flotilla.Watched[int]
		for i := range 20 { // two of them reject 20, and all reject 200
			watchers = append(watchers, watchUpTo(t, nodes[i%3], fmt.Sprint("host-", i), 10+90*min(i/2, 1)))
		}
		using := func(version uint64) (n int) {
			for _, w := range watchers {
				if w.Version() == version {
					n++
				}
			}
			return n
		}
		awaitWatchers(t, nodes[0], watcherCounts{confirmed: 20})

		requireResult(t, publishApp(t, home, "2", "--wait"), 0, "version 2: 20 of 20 clients confirmed")
		require.Equal(t, 20, using(2))

		// A rollout that replaces another keeps its audience, which therefore does not follow from its own version.
		require.Zero(t, publishApp(t, home, "3", "--percent", "50", "--wait").Code)
		half := using(3)
		require.True(t, half > 0 && half < 20, half)
		requireResult(t, publishApp(t, home, "4", "--replaces-rollout", "3", "--wait"), 0, fmt.Sprintf("%d of %d clients confirmed", half, half))
		require.Equal(t, half, using(4))
		requireResult(t, home.Run(t, "config", "rollout", "app", "--label", "nobody=has", "--wait"), 1, "no client confirmed it")
		requireResult(t, home.Run(t, "config", "rollout", "app", "--promote", "--wait"), 0, "version 4: 20 of 20")

		requireResult(t, publishApp(t, home, "20", "--percent", "100", "--wait", "--abort-at", "11"), 1, "version 5 failed on 2 clients, and is still served")
		shown := home.Run(t, "config", "status", "app").Stdout
		require.Contains(t, shown, "version 5: 18 of 20 clients confirmed, 2 rejected\n")
		require.Contains(t, shown, `2 clients (host-0, host-1) rejected version 5: version 5 of the configuration document "app" failed validation: too \x1b[2Jhigh ?`)
		require.Regexp(t, `5 +18\n4 +2\n`, shown)
		requireResult(t, home.Run(t, "config", "rollout", "app", "--wait", "--abort-at", "10"), 1, "so its rollout was aborted")
		require.EqualValues(t, 4, awaitWatchers(t, nodes[1], watcherCounts{confirmed: 20}).Version)

		requireResult(t, publishApp(t, home, "200", "--wait", "--abort-at", "0"), 2, "requires a rollout")
		requireResult(t, publishApp(t, home, "200", "--wait"), 1, "version 6 failed on")
		requireResult(t, home.Run(t, "config", "rollback", "app", "--wait"), 0, "version 7: 20 of 20")

		c.Nodes[2].Kill(t)
		awaitWatchers(t, nodes[0], watcherCounts{confirmed: 20}) // the reports follow the watchers to another node
		requireResult(t, publishApp(t, home, "8", "--wait"), 1, "node 1 did not respond")

		watchers[0].Close()
		awaitWatchers(t, nodes[0], watcherCounts{confirmed: 19})
	})
}

func TestConfigStatusShowsWatchersThatAreSlowSilentOrUnknown(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		node := process.Dev(t)
		configs, curl := node.Client(t).Namespace("default").Configs, curlOf(node)
		tag := curl.put(t, "/v1/configs/app", "1").ok(t).header.Get("ETag")
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		observe := func(opts *flotilla.ServeOptions, handle func(version uint64)) {
			running.Go(func() {
				for served, err := range configs.Observe(ctx, []string{"app"}, opts) {
					if err == nil {
						handle(served["app"].Version)
					}
				}
			})
		}
		running.Go(func() {
			curl.get(t, "/v1/configs/app?wait=1m", "If-None-Match", tag)
		})
		observe(nil, func(uint64) {})
		slow, crashing := new(flotilla.ConfigReporter), new(flotilla.ConfigReporter)
		slow.Confirm("app", 1)
		crashing.Confirm("app", 1)
		observe(&flotilla.ServeOptions{Subject: "slow", Reporter: slow}, func(uint64) {})
		observe(&flotilla.ServeOptions{Subject: "crashing", Reporter: crashing}, func(version uint64) {
			if version == 2 {
				runtime.Goexit()
			}
		})
		awaitWatchers(t, configs, watcherCounts{confirmed: 2, unknown: 2})

		requireResult(t, publishApp(t, node.Home, "2", "--wait", "--timeout", "5s"), 1, "2 clients (crashing, slow) did not report on version 2 yet")
		slow.Confirm("app", 2)
		require.Equal(t, []string{"crashing"}, awaitWatchers(t, configs, watcherCounts{confirmed: 1, lost: 1, unknown: 1}).LostSubjects)

		// A Watch that cannot start leaves its error behind.
		_, err := flotilla.Watch[string](t.Context(), configs, "app", nil)
		require.Error(t, err)
		status := awaitWatchers(t, configs, watcherCounts{confirmed: 1, rejected: 1, lost: 1, unknown: 1})
		require.Contains(t, status.Rejections[0].Error, "cannot be read")

		// The next version is not held up by clients that are gone, and a client that exits right after it is not lost.
		node.Home.Launch(t, "config", "watch", "app", "--count", "2")
		awaitWatchers(t, configs, watcherCounts{confirmed: 2, rejected: 1, lost: 1, unknown: 1})
		slow.Confirm("app", 3)
		requireResult(t, publishApp(t, node.Home, "3", "--wait"), 0, "version 3: 1 of 1 client confirmed; 1 more unknown")
	})
}

func TestConfigRunCommandReportsChecksAndCrashes(t *testing.T) {
	t.Parallel()
	node := process.Shared(t)
	home, configs := node.Home, node.Client(t).Namespace("default").Configs
	require.Zero(t, publishApp(t, home, `{"v": 1}`).Code)
	args := []string{"config", "run", "app", "--quiet-time", "10ms", "--check", `test $V != 2 || { echo two is reserved; false; }`}
	script := []string{"--", "sh", "-c", `test $V != 3 || exit 9; exec sleep 1000`}
	quick := home.Launch(t, append(append(args, "--confirm-after", "0s"), script...)...)
	awaitWatchers(t, configs, watcherCounts{confirmed: 1})
	requireResult(t, publishApp(t, home, `{"v": 2}`, "--wait"), 1, "two is reserved")
	requireResult(t, publishApp(t, home, `{"v": 1, "unused": null}`, "--wait"), 0, "version 3: 1 of 1") // needs no restart
	requireResult(t, publishApp(t, home, `{"v": 4}`, "--wait"), 0, "version 4: 1 of 1")
	quick.End(t)
	awaitWatchers(t, configs, watcherCounts{})

	home.Launch(t, append(append(args, "--confirm-after", "1h"), script...)...)
	awaitWatchers(t, configs, watcherCounts{pending: 1})
	requireResult(t, publishApp(t, home, `{"v": 3}`, "--percent", "100", "--wait", "--abort-at", "0"), 1, "exit status 9")
	require.Eventually(t, func() bool {
		return strings.Contains(home.Run(t, "config", "status", "app").Stdout, "rejected version 5, and 1 exited: the command ended with exit status 9")
	}, time.Minute, 20*time.Millisecond)
}

func TestConfigRunCommandDoesNotReportOneDocumentToTheReadersOfAnother(t *testing.T) {
	t.Parallel()
	node := process.Shared(t)
	publishYAML(t, node.Home, "app", "v: 1")
	publishYAML(t, node.Home, "secrets", "password: hunter2")
	requireResult(t, node.Home.Run(t, "config", "run", "app", "secrets", "--check", "echo $PASSWORD; false", "--", "true"), 1, "hunter2")
	status := awaitWatchers(t, node.Client(t).Namespace("default").Configs, watcherCounts{rejected: 1})
	require.NotContains(t, status.Rejections[0].Error, "hunter2")
}

func TestTemplateCommandReportsTheDocumentsThatItUses(t *testing.T) {
	t.Parallel()
	node := process.Shared(t)
	home := node.Home
	require.Zero(t, publishApp(t, home, `{"v": 1}`).Code)
	require.NoError(t, os.WriteFile(filepath.Join(home.Dir, "in"), []byte(`{{(config "app").v}}`), 0o600))
	home.Launch(t, "template", "in:out", "--quiet-time", "10ms", "--check", "! grep 2 {} || { echo secret; false; }", "--reload", "! grep -q 3 out")
	awaitWatchers(t, node.Client(t).Namespace("default").Configs, watcherCounts{confirmed: 1})
	checked := publishApp(t, home, `{"v": 2}`, "--wait")
	requireResult(t, checked, 1, "out could not be rendered, checked or written")
	require.NotContains(t, checked.Stderr, "secret")
	requireResult(t, publishApp(t, home, `{"v": 3}`, "--wait"), 1, "the reload for out failed")
	requireResult(t, publishApp(t, home, `{"v": 4}`, "--wait"), 0, "1 of 1 client confirmed")
	require.Equal(t, "4", textIn(home, "out"))
}
