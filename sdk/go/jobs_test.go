package flotilla_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

type welcome struct {
	Address string `json:"address"`
}

func (welcome) Kind() string { return "welcome" }

type resize struct{ Width int }

func (resize) Kind() string { return "resize" }

type odd struct{ Do func() }

func (odd) Kind() string { return "odd" }

// Jobs are routed by kind, and undecodable jobs are dead-lettered.
func TestJobsGoToTheHandlersOfTheirKinds(t *testing.T) {
	t.Parallel()
	ns := wholeNamespace("jobs")
	q := ns.Queue("q")
	_, err := q.SendJob(t.Context(), welcome{"ada"}, &flotilla.SendOptions{Attributes: map[string]string{"tenant": "a"}})
	require.NoError(t, err)
	job, err := flotilla.NewJob(resize{7}, nil)
	require.NoError(t, err)
	_, err = q.SendAll(t.Context(), job)
	require.NoError(t, err)
	_, err = q.SendJob(t.Context(), odd{}, nil)
	require.ErrorIs(t, err, flotilla.ErrInvalid)
	_, err = q.Send(t.Context(), []byte(`{"Width": "wide"}`), &flotilla.SendOptions{Attributes: map[string]string{"kind": "resize"}})
	require.NoError(t, err)
	_, err = q.Send(t.Context(), nil, &flotilla.SendOptions{Attributes: map[string]string{"kind": "other"}})
	require.NoError(t, err)

	var jobs flotilla.Jobs
	var mu sync.Mutex
	done, failed := []string(nil), make(map[string]int)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	did := func(text string) {
		mu.Lock()
		defer mu.Unlock()
		if done = append(done, text); len(done)+len(failed) == 4 {
			stop()
		}
	}
	flotilla.HandleJob(&jobs, func(_ context.Context, job *flotilla.Job[welcome]) error {
		did(job.Args.Address + " of " + job.Attributes["tenant"])
		return nil
	})
	flotilla.HandleJob(&jobs, func(_ context.Context, job *flotilla.Job[resize]) error {
		did(fmt.Sprint(job.Args.Width))
		return nil
	})
	require.NoError(t, q.Consume(ctx, jobs.Handle, &flotilla.ConsumeOptions{
		Backoff: func(int) time.Duration { return time.Hour },
		OnError: func(_ *flotilla.Message, err error) {
			mu.Lock()
			defer mu.Unlock()
			if failed[err.Error()]++; len(done)+len(failed) == 4 {
				stop()
			}
		},
	}))
	require.ElementsMatch(t, []string{"ada of a", "7"}, done)
	require.Contains(t, failed, `flotilla: no handler for job kind "other"; registered kinds: resize, welcome`)
	dead, err := ns.Queue("q/dead").Peek(t.Context(), 10)
	require.NoError(t, err)
	require.Len(t, dead, 1, "a job that cannot be decoded is not retried")
	require.Contains(t, dead[0].Reason, "cannot decode")
	info, err := q.Info(t.Context())
	require.NoError(t, err)
	require.Equal(t, 1, info.Delayed, "an unknown job kind is retried, because a newer worker may support it")
}

// The Jobs.Do method calls a job's handler directly, with the same encoding and errors as a real delivery.
func TestJobsCanBeTestedWithoutAServer(t *testing.T) {
	t.Parallel()
	var jobs flotilla.Jobs
	require.ErrorContains(t, jobs.Do(t.Context(), welcome{}), `"welcome"`)
	errNobody := errors.New("nobody has no mail")
	flotilla.HandleJob(&jobs, func(_ context.Context, job *flotilla.Job[welcome]) error {
		if job.Args.Address == "" {
			return flotilla.Permanent(errNobody)
		}
		return job.Ack(t.Context())
	})
	require.NoError(t, jobs.Do(t.Context(), welcome{"ada"}))
	require.ErrorIs(t, jobs.Do(t.Context(), welcome{}), errNobody)
	require.ErrorIs(t, jobs.Do(t.Context(), odd{}), flotilla.ErrInvalid)
	require.NoError(t, flotilla.Permanent(nil))
	width := 0
	flotilla.HandleJob(&jobs, func(_ context.Context, job *flotilla.Job[*resize]) error {
		width = job.Args.Width
		return job.NackWith(t.Context(), nil)
	})
	require.NoError(t, jobs.Do(t.Context(), &resize{7}))
	require.Equal(t, 7, width, "the arguments may be a pointer")
}

// When a handler runs through Jobs.Do, its transactions are still applied, but OpAck does nothing because there is no real message.
func TestJobHandlerThatAcksInATransactionCanBeCalledDirectly(t *testing.T) {
	t.Parallel()
	kv := wholeNamespace("jobs-alone").KV
	var jobs flotilla.Jobs
	var result *flotilla.TxnResult
	flotilla.HandleJob(&jobs, func(ctx context.Context, job *flotilla.Job[resize]) (err error) {
		if _, err := kv.Txn(ctx, flotilla.Txn{Then: []flotilla.Op{flotilla.OpAck(job.Message)}}); err != nil {
			return err
		}
		result, err = kv.Txn(ctx, flotilla.Txn{Then: []flotilla.Op{
			flotilla.OpPut("small", []byte("done"), nil), flotilla.OpAck(job.Message), flotilla.OpGet("small"),
		}})
		return err
	})
	require.NoError(t, jobs.Do(t.Context(), resize{}))
	require.Equal(t, "done", string(result.Results[2].KV.Value))
	_, err := kv.Txn(t.Context(), flotilla.Txn{Then: []flotilla.Op{flotilla.OpAck(&flotilla.Message{Receipt: "r"})}})
	require.ErrorIs(t, err, flotilla.ErrInvalid, "a real receipt is never dropped in silence")
}
