package flotilla_test

import (
	"context"
	"fmt"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// requireSnoozed sends a job, and waits until its handler has postponed it by an hour without using its only attempt.
func requireSnoozed(t *testing.T, q *flotilla.Queue) {
	t.Helper()
	require.NoError(t, q.Set(t.Context(), flotilla.QueueSettings{JobRetention: time.Hour, DeliveriesMax: 1, DeadLetterQueue: "dead"}))
	sent, err := q.Send(t.Context(), nil, nil)
	require.NoError(t, err)
	var job *flotilla.JobInfo
	require.Eventually(t, func() bool {
		job, err = q.Job(t.Context(), sent)
		return err != nil || job.State != flotilla.JobReady && job.State != flotilla.JobRunning
	}, time.Minute, 10*time.Millisecond)
	require.NoError(t, err)
	require.Equal(t, flotilla.JobDelayed, job.State)
	require.Zero(t, job.Attempts)
	require.Empty(t, job.Failures)
	require.Greater(t, job.DueAt.Sub(job.SentAt), 59*time.Minute)
}

func TestHandlerSnoozesWithoutUsingAnAttempt(t *testing.T) {
	t.Parallel()
	require.ErrorIs(t, flotilla.Snooze(13*time.Hour), flotilla.ErrInvalid)
	q := wholeNamespace("snooze").Queue("jobs")
	reports, stop := startConsumer(t, q, func(context.Context, *flotilla.Message) error {
		return fmt.Errorf("wrapped: %w", flotilla.Snooze(time.Hour))
	})
	requireSnoozed(t, q)
	stop()
	require.Empty(t, reports)
}

func TestPushHandlerSnoozesThroughTheAPI(t *testing.T) {
	t.Parallel()
	ns, server := wholeNamespace("snooze-push"), httptest.NewUnstartedServer(nil)
	defer server.Close()
	secret, err := ns.PushTargets.Set(t.Context(), "jobs", flotilla.PushSettings{URL: "http://" + server.Listener.Addr().String(), Timeout: 5 * time.Minute}, nil)
	require.NoError(t, err)
	server.Config.Handler, err = flotilla.NewPushHandler(func(ctx context.Context, m *flotilla.Message) error {
		return ns.Queue("jobs").Received(m.Receipt).Snooze(ctx, time.Hour)
	}, flotilla.PushHandlerOptions{Secrets: []string{secret}})
	require.NoError(t, err)
	server.Start()
	requireSnoozed(t, ns.Queue("jobs"))
}
