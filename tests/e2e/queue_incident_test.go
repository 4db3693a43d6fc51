package e2e

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

func TestPauseAndGroupCommands(t *testing.T) {
	t.Parallel()
	dev := process.Shared(t)
	run := asTenant(t, dev, dev.Info.APIKey)
	const group, reason = "a\x1b[2J", "down\x1b[31m"
	run(done, "queue set jobs --fifo --stops --deliveries-max 1 --dead-letter-queue dead")
	run(done, "queue send jobs x --group "+group)
	messages, err := dev.Client(t).Namespace("default").Queue("jobs").Receive(t.Context(), &flotilla.ReceiveOptions{Visibility: time.Hour})
	require.NoError(t, err)
	require.NoError(t, messages[0].Nack(t.Context(), 0))
	require.NotContains(t, run(done, "queue list"), "PAUSED")

	const pause = `by .+ at 20\S+ \("down\\x1b\[31m"\)`
	for _, step := range [][2]string{
		{"pause jobs --reason " + reason, "^paused " + pause},
		{"pause jobs", "^already paused " + pause},
		{"pause jobs " + group + " --reason " + reason, "^paused " + pause},
		{"list", pause + ", and 1 group"},
		{"get jobs -o json", `"pause":\{"id":"\d+","by":".+"paused_groups":1`},
		{"unpause jobs", `(?s)^unpaused\n.*1 group still paused.*queue resume jobs GROUP`},
		{"unpause jobs", "^the queue was not paused"},
		{"set-limits jobs " + group + " --deliveries-per-second 0.5", `^0\.5/s`},
		{"groups jobs --overridden", `"a\\x1b\[2J" .* 0\.5/s +stopped, paused ` + pause},
		{"unpause jobs " + group, `(?s)^unpaused\n.*is stopped.*queue resume jobs \$'a\\x1b`},
		{"groups jobs " + group + " -o json", `"stopped":true,"limits":\{"deliveries_per_second":0\.5\}`},
		{"pause jobs " + group, "^paused by"},
		{"resume jobs " + group, `the group is paused .*queue unpause jobs \$'a\\x1b`},
		{"groups jobs", `"a\\x1b\[2J" +1 +0 .*/s +paused by`},
		{"set-limits jobs " + group + " --deliveries-per-second 0", "^the queue's limits apply"},
	} {
		printed := run(done, "queue "+step[0])
		require.Regexp(t, step[1], printed, step[0])
		require.NotContains(t, printed, "\x1b", step[0])
	}
	require.Contains(t, run(usage, "queue resume jobs"), "flotilla queue unpause jobs")
	run(usage, "queue set-limits jobs a")

	require.Contains(t, run(done, "queue pause jbos"), "check its name")
	require.NotContains(t, run(done, "queue pause jobs"), "check its name")
}

func TestConsumeCommandIsTerminatedAtTheTimeLimit(t *testing.T) {
	t.Parallel()
	dev := process.Shared(t)
	run := asTenant(t, dev, dev.Info.APIKey)
	run(done, "queue set jobs --job-retention 1h --attempt-timeout 1s --deliveries-max 1 --dead-letter-queue dead")
	id := strings.TrimSpace(run(done, `queue send jobs {"to":"ada"} --attribute kind=mail --group acme`))
	worker := dev.Home.Launch(t, "queue", "consume", "jobs", "--", "sleep", "1000")
	worker.Await(t, "the attempt exceeded the queue's time limit")
	require.Zero(t, worker.End(t))
	require.Contains(t, run(failed, "job wait jobs "+id), "time limit")
	require.Regexp(t, `kind +mail\ngroup +acme\narguments +\{"to":"ada"\}`, run(done, "job get jobs "+id))
	require.Regexp(t, `mail +acme +\{"to":"ada"\} .*time limit`, run(done, "job list jobs"))

	run(done, "queue set jobs --attempt-timeout 0")
	require.NotContains(t, run(done, "queue get jobs"), "attempt-timeout")
	run(usage, "queue redrive dead --source=")
	require.Equal(t, "0 redriven\n", run(done, "queue redrive dead --source other"))
	require.Equal(t, "1 redriven\n", run(done, "queue redrive dead --source jobs"))
}

func TestForwardedRequestIsCanceledAtTheTimeLimit(t *testing.T) {
	t.Parallel()
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body) // or the server does not notice the disconnect
		<-r.Context().Done()
	}))
	t.Cleanup(receiver.Close)
	dev := process.Shared(t)
	run := asTenant(t, dev, dev.Info.APIKey)
	run(done, "queue set jobs --job-retention 1h --attempt-timeout 1s --deliveries-max 1 --dead-letter-queue dead")
	id := strings.TrimSpace(run(done, "queue send jobs x"))
	forwarder := dev.Home.Launch(t, "queue", "forward", "jobs", receiver.URL, "--timeout", "30m")
	forwarder.Await(t, "exceeded the queue's time limit")
	require.Zero(t, forwarder.End(t))
	require.Contains(t, run(failed, "job wait jobs "+id), "time limit")
}

func TestCommandsSnoozeWithoutUsingAnAttempt(t *testing.T) {
	t.Parallel()
	dev := process.Shared(t)
	run, q := asTenant(t, dev, dev.Info.APIKey), dev.Client(t).Namespace("default").Queue("jobs")
	run(done, "queue set jobs --job-retention 1h")
	run(usage, "queue consume jobs --snooze-delay 13h -- true")
	sent, err := q.Send(t.Context(), nil, nil)
	require.NoError(t, err)
	snoozed := func() bool {
		job, err := q.Job(t.Context(), sent)
		return err == nil && job.State == flotilla.JobDelayed && job.Attempts == 0 && job.DueAt.Sub(job.SentAt) > 59*time.Minute
	}
	messages, err := q.Receive(t.Context(), &flotilla.ReceiveOptions{Visibility: time.Hour})
	require.NoError(t, err)
	require.Contains(t, run(usage, "queue nack jobs --snooze 13h "+messages[0].Receipt), "at most 12 h")
	run(done, "queue nack jobs --snooze 1h "+messages[0].Receipt)
	require.True(t, snoozed())

	require.NoError(t, q.RetryJob(t.Context(), sent))
	worker := dev.Home.Launch(t, "queue", "consume", "jobs", "--snooze-status", "75", "--snooze-delay", "1h", "--", "sh", "-c", "exit 75")
	require.Eventually(t, snoozed, time.Minute, 20*time.Millisecond)
	require.Zero(t, worker.End(t))
}
