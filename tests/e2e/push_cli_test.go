package e2e

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/outbound/webhook"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// commandsIn returns a function that runs a command line, requires its exit code, and returns its stdout.
func commandsIn(t *testing.T, home *process.Home) func(code int, line string) string {
	t.Helper()
	return func(code int, line string) string {
		t.Helper()
		result := home.Run(t, strings.Fields(line)...)
		require.Equal(t, code, result.Code, "%s: %s", line, result.Stderr)
		return strings.TrimSpace(result.Stdout)
	}
}

func TestCLICommandsForPushTargets(t *testing.T) {
	t.Parallel()
	home := process.Shared(t).Home.With("TOKEN=hunter2")
	run := commandsIn(t, home)
	r := newPushReceiver(t, func(_ context.Context, w http.ResponseWriter, p *pushed) {
		if p.header.Get("Authorization") != "hunter2" {
			http.Error(w, "\x1b[2Jdenied", http.StatusUnauthorized)
		}
	})
	run(notFound, "push set q --timeout 1m")
	created := home.RunWithInput(t, "\ufeffX-A: one:1\r\n\r\nX-B: two\r\n",
		"push", "set", "q", r.url, "--concurrency", "3", "-H", "X-Plain: a, b", "--secret-header-env", "Authorization=TOKEN", "--secret-header-file", "-")
	secret := strings.TrimSpace(created.Stdout)
	require.NoError(t, webhook.CheckSecret(secret), created.Stderr)
	require.Empty(t, run(done, "push set q --timeout 1m --paused"))
	run(usage, "push set q "+r.url+"/other")
	run(usage, "push set q --retry-period -1s")
	run(usage, "push set q --concurrency 1001")

	rotated := run(done, "push rotate q")
	run(failed, "push rotate q")
	require.Contains(t, run(done, "push test q"), "HTTP 200")
	p := r.next(t)
	require.True(t, p.signedWith(secret) && p.signedWith(rotated))
	require.Equal(t, []string{"one:1", "two", "a, b"}, []string{p.header.Get("X-A"), p.header.Get("X-B"), p.header.Get("X-Plain")})
	shown := run(done, "push get q -o json") + run(done, "push get q") + run(done, "push list")
	require.Contains(t, shown, `"secret_header_names":["Authorization","X-A","X-B"],"timeout":"1m0s","concurrency":3`)
	require.Regexp(t, `q +paused \(requested\)`, shown)
	require.NotRegexp(t, "hunter2|whsec_", shown)

	run(done, "push set q --clear-headers")
	require.Regexp(t, "HTTP 401: [^\x1b]*denied", run(failed, "push test q"))
	run(done, "push delete q")
	run(notFound, "push delete q")
	run(notFound, "push resume q")
}

func TestCreatingAScheduleWithAURLAlsoCreatesAPushTarget(t *testing.T) {
	t.Parallel()
	run, r := commandsIn(t, process.Shared(t).Home), newPushReceiver(t, nil)
	for _, wrong := range []string{"--every 1h", "q --every 1h -H A:b", "q text --every 1h --kind k", "--every 1h --url nowhere", "--cron never --url " + r.url} {
		require.Empty(t, run(usage, "schedule put digest "+wrong))
	}
	run(usage, `schedule put digest {"days":1} --every 1h --url `+r.url)
	require.Empty(t, run(done, "push list -o json")+run(done, "schedule list -o json"))

	put := "schedule put digest --every 1h --kind report --url " + r.url
	secret := run(done, put)
	require.NoError(t, webhook.CheckSecret(secret))
	require.Empty(t, run(done, put))
	run(failed, "schedule put other digest --every 1h --url "+r.url+"/other")
	run(usage, "schedule put digest --cron never --url "+r.url)
	run(done, "schedule run digest")
	p := r.next(t)
	require.True(t, p.signedWith(secret))
	require.Equal(t, []string{"digest", "report", "{}"}, []string{p.Schedule, p.Kind, p.Body})
}

func TestRejectedCommandToCreateOrUpdateAScheduleChangesNothing(t *testing.T) {
	t.Parallel()
	run, r := commandsIn(t, process.Shared(t).Home), newPushReceiver(t, nil)
	run(done, "schedule put digest --at 2099-01-01T00:00:00Z --url "+r.url)
	state := func() string { return run(done, "push list -o json") + run(done, "schedule list -o json") }
	before := state()
	for _, wrong := range []string{"--cron never --url " + r.url + "/other", "--every 2h --url nowhere", strings.Repeat("q", 255) + " --every 2h --url " + r.url} {
		run(usage, "schedule put digest "+wrong)
		require.Equal(t, before, state(), wrong)
	}
}

func TestSendersCannotMakeAPushedMessageLookLikeItCameFromASchedule(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		run, r := commandsIn(t, dev.Home), newPushReceiver(t, nil)
		run(done, "push set q "+r.url)
		forward := dev.Home.Launch(t, "queue", "forward", "local", r.url)
		for _, queue := range []string{"q", "local"} {
			run(done, "queue send "+queue+" m --attribute flotilla-schedule=s --attribute flotilla-due=2030-01-01T00:00:00Z")
			p := r.next(t)
			require.Equal(t, []any{"", true, "s"}, []any{p.Schedule, p.DueAt.IsZero(), p.Attributes["flotilla-schedule"]})
			run(done, "schedule put "+queue+" "+queue+" --at 2099-01-01T00:00:00Z")
			run(done, "schedule run "+queue)
			p = r.next(t)
			require.Equal(t, []any{queue, false}, []any{p.Schedule, p.DueAt.IsZero()})
		}
		require.Zero(t, forward.End(t))
		u := newPushUser(t, dev.Info.APIURL, dev.Info.APIKey, "")
		succeeds(u.TestPushTarget(t.Context(), &flotillav1.TestPushTargetRequest{Queue: "q", Attributes: map[string]string{"flotilla-schedule": "s"}}))(t)
		require.Empty(t, r.next(t).Schedule)
	})
}

func TestQueueForwardCommandDeliversMessagesToAURL(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		run := commandsIn(t, dev.Home)
		r := newPushReceiver(t, func(ctx context.Context, w http.ResponseWriter, p *pushed) {
			switch {
			case p.Body == "flaky" && p.Attempt == 1:
				w.WriteHeader(http.StatusServiceUnavailable)
			case p.Body == "bad":
				w.Header().Set(webhook.NoRetryHeader, "true")
				http.Error(w, "no such user", http.StatusBadRequest)
			case p.Body == "later":
				w.Header().Set(webhook.DeferHeader, "3600")
			case p.header.Get("X-Gone") != "":
				w.WriteHeader(http.StatusGone)
			case p.Body == "hang":
				<-ctx.Done()
			}
		})
		send := func(body string) *pushed {
			run(done, "queue send q "+body)
			return r.next(t)
		}
		run(usage, "queue forward q localhost")
		forward := dev.Home.Launch(t, "queue", "forward", "q", r.url, "--timeout", "45s")
		secret := strings.TrimSpace(forward.Await(t, "signing secret:"))

		first, second := send("flaky"), r.next(t)
		require.True(t, first.signedWith(secret))
		require.Equal(t, []string{"message", "default", "q", "HTTP 503"}, []string{second.Type, second.Namespace, second.Queue, second.Reason})
		require.Equal(t, first.header.Get("Webhook-Id"), second.header.Get("Webhook-Id"))
		require.NotEqual(t, first.header.Get("Webhook-Id"), send("bad").header.Get("Webhook-Id"))
		forward.Await(t, "dead-lettered")
		require.Contains(t, run(done, "queue peek q/dead"), "HTTP 400: no such user")

		later := send("later")
		send("hang")
		require.Equal(t, "timed out after 45s", r.next(t).Reason, "both messages outlast the visibility timeout")
		require.Zero(t, forward.End(t))
		run(done, "queue ack q "+later.Receipt)
		require.Contains(t, run(done, "queue stats q -o json"), `"ready":0,"in_flight":0,"delayed":1`, "the receiver may still be working")

		run(failed, "queue forward q -H X-Gone:1 "+r.url)
		require.EqualValues(t, 2, r.next(t).Attempt, "the interrupted attempt does not count")
		require.Contains(t, run(done, "queue stats q -o json"), `"ready":1,"in_flight":0,"delayed":0,"dead":1`)
	})
}
