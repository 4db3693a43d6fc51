package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/outbound/webhook"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

func TestJobCommands(t *testing.T) {
	t.Parallel()
	dev := process.Shared(t)
	run := asTenant(t, dev, dev.Info.APIKey)
	send := func(args string) string { return strings.TrimSpace(run(done, "queue send jobs "+args)) }
	require.Contains(t, run(failed, "queue send plain x --wait"), "does not track jobs")
	require.Contains(t, run(done, "job list plain"), "--job-retention")
	for _, mistake := range []string{"job list jobs --state gone", "job get jobs x", "queue send jobs x --replace", "queue send jobs x --max-wait 1s"} {
		run(usage, mistake)
	}
	run(done, "queue set jobs --job-retention 1d")
	run(notFound, "job wait jobs 999")

	const debounce = " --unique-key k --replace --delay 1h --max-wait 2h"
	replaced, delayed := send("1"+debounce), send("2"+debounce)
	require.Contains(t, run(notFound, "queue get jobs "+replaced), "replaced by job "+delayed)
	require.Contains(t, run(failed, "job wait jobs -o json "+replaced), `"state":"canceled"`)
	require.Contains(t, run(tryAgain, "job wait jobs --timeout 100ms "+delayed), "not canceled")

	worker := dev.Home.Launch(t, "queue", "consume", "jobs", "--store-result", "--visibility", "9s", "--", "sh", "-c",
		`n=$(cat); [ $n != endless ] || { echo $$ > pid.new; mv pid.new pid; exec sleep 1000; }; seq $n`)
	run(done, "job retry jobs "+delayed)
	require.Equal(t, "1\n2\n", run(done, "job wait jobs "+delayed))
	var large struct{ ID, Handle string }
	require.NoError(t, json.Unmarshal([]byte(send("100000 -o json")), &large))
	require.Contains(t, run(failed, "job wait jobs "+large.Handle), "16 KiB")
	require.Regexp(t, `(?s)state +dead.*ATTEMPT.*16 KiB`, run(done, "job get jobs "+large.ID))
	require.Regexp(t, `^ID.*\n`+large.ID+` +dead .*\n$`, run(done, "job list jobs --state dead"))

	endless := send("endless")
	pid := pidIn(t, filepath.Join(dev.Home.Dir, "pid"))
	run(done, "job cancel jobs "+endless+" "+large.ID)
	require.Equal(t, "1\n", dev.Home.Run(t, "queue", "send", "jobs", "1", "--wait").Stdout)
	require.ErrorIs(t, syscall.Kill(pid, 0), syscall.ESRCH)
	require.Contains(t, run(done, "job list jobs --limit 1"), "more jobs are canceled")
	require.Zero(t, worker.End(t))
}

func TestQueueForwardCommandStoresAJobResult(t *testing.T) {
	t.Parallel()
	secret := webhook.NewSecret()
	home := process.Shared(t).Home.With("SECRET=" + secret)
	handler, err := flotilla.NewPushHandler(func(_ context.Context, m *flotilla.Message) error { return m.SetResult(m.Body) },
		flotilla.PushHandlerOptions{Secrets: []string{secret}})
	require.NoError(t, err)
	receiver := httptest.NewServer(handler)
	defer receiver.Close()
	require.Zero(t, home.Run(t, "queue", "set", "jobs", "--job-retention", "1h").Code)
	forwarder := home.Launch(t, "queue", "forward", "jobs", receiver.URL, "--signing-secret-env", "SECRET")
	require.Equal(t, "echo", home.Run(t, "queue", "send", "jobs", "echo", "--wait").Stdout)
	require.Zero(t, forwarder.End(t))
}

func TestRejectedQueueSendDoesNotFailConcurrentSends(t *testing.T) {
	t.Parallel()
	dev := process.Shared(t)
	_, secret, err := dev.Client(t).CreateAPIKey(t.Context(), flotilla.APIKeySpec{
		Permissions: []*flotilla.Permission{{Actions: []flotillav1.Action{flotilla.ActionQueueSend}}},
	})
	require.NoError(t, err)
	sender, err := flotilla.New(flotilla.Config{URL: dev.Info.APIURL, APIKey: secret, Timeout: time.Minute})
	require.NoError(t, err)
	defer sender.Close()
	q, plain, replacing := sender.Namespace("default").Queue("jobs"), make([]error, 20), make([]error, 20)
	var sending sync.WaitGroup
	for i := range plain {
		sending.Go(func() { _, plain[i] = q.Send(t.Context(), nil, nil) })
		sending.Go(func() {
			_, replacing[i] = q.Send(t.Context(), nil, &flotilla.SendOptions{UniqueKey: "k", Replace: true})
		})
	}
	sending.Wait()
	require.NoError(t, errors.Join(plain...))
	require.ErrorIs(t, replacing[0], flotilla.ErrPermissionDenied)
}

func TestAConsumerNoticesACanceledJob(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		q := process.Dev(t).Client(t).Namespace("default").Queue("jobs")
		require.NoError(t, q.Set(ctx, flotilla.QueueSettings{JobRetention: time.Hour, Visibility: time.Second}))
		sent, err := q.Send(ctx, nil, nil)
		require.NoError(t, err)
		reported, ended, failures := make(chan error, 9), make(chan error, 1), make(chan error, 9)
		go func() {
			ended <- q.Consume(ctx, func(ctx context.Context, m *flotilla.Message) error {
				reported <- m.ReportProgress(ctx, []byte("started"))
				<-ctx.Done()
				return context.Cause(ctx)
			}, &flotilla.ConsumeOptions{Visibility: time.Hour, OnError: func(_ *flotilla.Message, err error) { failures <- err }})
		}()
		require.NoError(t, <-reported)
		<-time.After(3 * time.Second)
		require.Empty(t, reported, "the progress shortened the visibility timeout")

		require.NoError(t, q.CancelJob(ctx, sent))
		canceled := time.Now()
		require.ErrorIs(t, <-failures, flotilla.ErrReceiptStale)
		require.LessOrEqual(t, time.Since(canceled), 10*time.Second)
		stop()
		require.NoError(t, <-ended)
		require.Empty(t, failures, "a nack would have reported a stale receipt")
	})
}

func TestSDKKeepsWaitingForAJobAcrossAFailover(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := process.NewCluster(t, 3, "--data-shards", "1")
		c.WaitReplicated(t, 0, 3, time.Minute)
		const dataShard = 2
		leader := c.WaitLeader(t, dataShard, time.Minute)
		q := c.Client(t, leader).Namespace("default").Queue("jobs")
		require.NoError(t, q.Set(t.Context(), flotilla.QueueSettings{JobRetention: time.Hour, Retention: time.Minute}))
		sent, err := q.Send(t.Context(), nil, nil)
		require.NoError(t, err)
		ended := make(chan error, 1)
		go func() {
			_, err := q.WaitJob(t.Context(), sent)
			ended <- err
		}()
		<-time.After(20 * time.Second) // long enough for WaitJob to start its second long poll
		c.Nodes[leader].Kill(t)
		require.ErrorIs(t, <-ended, flotilla.ErrJobExpired)
	})
}

// The SDKs wait on a stream, whose results must be prepared for the caller like the response of a lookup.
func TestAwaitedJobExplainsItsFailuresAndHidesItsSummaryFromASender(t *testing.T) {
	t.Parallel()
	dev := process.Shared(t)
	q := dev.Client(t).Namespace("default").Queue("jobs")
	require.NoError(t, q.Set(t.Context(), flotilla.QueueSettings{JobRetention: time.Hour}))
	sent, err := q.Send(t.Context(), []byte("private"), nil)
	require.NoError(t, err)
	_, err = q.Purge(t.Context())
	require.NoError(t, err)
	run := asTenant(t, dev, dev.Info.APIKey)
	sender := asTenant(t, dev, printedKey.FindString(run(done, "key create --allow queue-send")))
	wait := "job wait jobs -o json -- " + string(sent.Handle)
	require.Contains(t, run(failed, wait), `"arguments":"private"`)
	shown := sender(failed, wait)
	require.NotContains(t, shown, "private")
	require.Contains(t, shown, "the queue was purged")
}
