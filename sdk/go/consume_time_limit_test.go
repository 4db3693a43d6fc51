package flotilla_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// startConsumer runs a consumer with one slot until the test ends or stop is called. stop waits for the handler.
func startConsumer(t *testing.T, q *flotilla.Queue, handler func(context.Context, *flotilla.Message) error) (reports <-chan error, stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	reported, stopped := make(chan error, 100), make(chan struct{})
	go func() {
		defer close(stopped)
		opts := &flotilla.ConsumeOptions{Concurrency: 1, Visibility: time.Hour, OnError: func(_ *flotilla.Message, err error) { reported <- err }}
		if err := q.Consume(ctx, handler, opts); err != nil {
			reported <- err
		}
	}()
	stop = func() {
		cancel()
		<-stopped
	}
	t.Cleanup(stop)
	return reported, stop
}

func receiveSoon[T any](t *testing.T, from <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-from:
	case <-time.After(time.Minute):
		require.FailNow(t, "nothing arrived")
	}
	return value
}

func TestTimeLimitCancelsAHandlerAndReportsItIfItKeepsRunning(t *testing.T) {
	t.Parallel()
	q := wholeNamespace("time-limit").Queue("jobs")
	require.NoError(t, q.Set(t.Context(), flotilla.QueueSettings{AttemptTimeout: time.Second, JobRetention: time.Hour, DeliveriesMax: 1, DeadLetterQueue: "dead"}))
	hung, err := q.Send(t.Context(), nil, nil)
	require.NoError(t, err)
	causes := make(chan error, 2)
	stuck, release := context.WithCancel(t.Context())
	defer release()
	reports, _ := startConsumer(t, q, func(ctx context.Context, m *flotilla.Message) error {
		if m.ID == hung.ID {
			<-ctx.Done()
			causes <- context.Cause(ctx)
			<-stuck.Done()
		}
		return ctx.Err()
	})
	require.ErrorIs(t, receiveSoon(t, causes), flotilla.ErrAttemptTimedOut)
	next, err := q.Send(t.Context(), nil, nil)
	require.NoError(t, err)
	require.ErrorIs(t, receiveSoon(t, reports), flotilla.ErrHandlerStuck)
	_, err = q.WaitJob(t.Context(), hung)
	require.ErrorIs(t, err, flotilla.ErrJobDead)
	require.ErrorContains(t, err, "time limit")
	job, err := q.Job(t.Context(), next)
	require.NoError(t, err)
	require.Equal(t, flotilla.JobReady, job.State, "the handler keeps its slot")
	release()
	require.ErrorIs(t, receiveSoon(t, reports), flotilla.ErrAttemptTimedOut)
}
