package flotilla_test

import (
	"context"
	"net"
	"net/http"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// awayUntil is a server that refuses connections until the given time.
type awayUntil struct {
	nodes
	back time.Time
}

func (a *awayUntil) Do(req *http.Request) (*http.Response, error) {
	if time.Now().Before(a.back) {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	}
	return a.nodes.Do(req)
}

// Calls are retried until their deadline, and report whether the outcome is unknown.
func TestCallsAreRetriedUntilTheirDeadline(t *testing.T) {
	t.Parallel()
	put := func(t *testing.T, kv *flotilla.KV, timeout time.Duration) (took time.Duration, err error) {
		t.Helper()
		begun := time.Now()
		ctx := t.Context()
		if timeout > 0 {
			limited, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			ctx = limited
		}
		_, err = kv.Put(ctx, "k", nil, nil)
		return time.Since(begun), err
	}
	for name, it := range map[string]struct {
		timeout, away, atLeast, atMost time.Duration
		fails, unknown, broken         bool
	}{
		"a server that comes back in time":        {timeout: time.Minute, away: 50 * time.Second, atLeast: 50 * time.Second, atMost: 52 * time.Second},
		"a server that comes back just in time":   {timeout: time.Minute, away: 59500 * time.Millisecond, atLeast: 59500 * time.Millisecond, atMost: time.Minute},
		"a server that stays down":                {timeout: time.Minute, away: time.Hour, atLeast: 59 * time.Second, atMost: time.Minute, fails: true},
		"no deadline":                             {away: time.Hour, atLeast: 9 * time.Second, atMost: 10 * time.Second, fails: true},
		"hours of retries if nothing was applied": {timeout: 3 * time.Hour, away: 2 * time.Hour, atLeast: 2 * time.Hour, atMost: 2*time.Hour + 2*time.Second},
		"ten minutes if the outcome is unknown":   {timeout: time.Hour, broken: true, atLeast: 8 * time.Minute, atMost: 10 * time.Minute, fails: true, unknown: true},
		"unknown outcome with a shorter deadline": {timeout: time.Minute, broken: true, atLeast: 59 * time.Second, atMost: time.Minute, fails: true, unknown: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				server := &awayUntil{nodes: nodes{"n1": {down: it.broken}}, back: time.Now().Add(it.away)}
				client, err := flotilla.New(flotilla.Config{URL: "http://n1", APIKey: "flk_test", HTTPClient: server})
				require.NoError(t, err)
				defer client.Close()
				took, err := put(t, client.Namespace("default").KV, it.timeout)
				require.Equal(t, it.fails, err != nil, "%v", err)
				require.Equal(t, it.unknown, flotilla.OutcomeUnknown(err))
				require.GreaterOrEqual(t, took, it.atLeast)
				require.LessOrEqual(t, took, it.atMost)
			})
		})
	}
}

// busy is a server that rejects every operation, and records when each one arrived.
type busy struct {
	flotillav1connect.UnimplementedKVServiceHandler
	mu    sync.Mutex
	asked []time.Time
}

func (b *busy) Pipeline(_ context.Context, stream *connect.BidiStream[flotillav1.PipelineRequest, flotillav1.PipelineResponse]) error {
	for {
		message, err := stream.Receive()
		if err != nil {
			return nil //nolint:nilerr // the client closed the stream
		}
		response := &flotillav1.PipelineResponse{}
		b.mu.Lock()
		for _, op := range message.GetOperations() {
			b.asked = append(b.asked, time.Now())
			result := refusal(connect.CodeResourceExhausted, flotillav1.Reason_REASON_SHARD_BUSY, nil)
			result.Id = op.GetId()
			response.Results = append(response.Results, result)
		}
		b.mu.Unlock()
		if err := stream.Send(response); err != nil {
			return err
		}
	}
}

// When a busy server rejects 1,000 concurrent calls, the calls back off and keep retrying until their deadline.
func TestManyRetriesAreSpreadOverTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := &busy{}
		_, handler := flotillav1connect.NewKVServiceHandler(server)
		client, err := flotilla.New(flotilla.Config{URL: "http://n1", APIKey: "flk_test", HTTPClient: nodes{"n1": {handler: handler}}})
		require.NoError(t, err)
		defer client.Close()
		const callers = 1000
		begun := time.Now()
		var all sync.WaitGroup
		for range callers {
			all.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				_, err := client.Namespace("default").KV.Put(ctx, "k", nil, nil)
				if err == nil || time.Since(begun) < 59*time.Second {
					t.Errorf("the call returned after %v: %v", time.Since(begun), err)
				}
			})
		}
		all.Wait()
		perSecond := make([]int, 61)
		for _, at := range server.asked {
			perSecond[int(at.Sub(begun)/time.Second)]++
		}
		for second := 10; second < 50; second++ {
			require.Less(t, perSecond[second], callers/2, "in second %d", second)
			require.Positive(t, perSecond[second])
		}
	})
}

// An interrupted call also reports why its last attempt failed.
func TestInterruptedCallReportsItsLastError(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client, err := flotilla.New(flotilla.Config{URL: "http://n1", APIKey: "flk_test", HTTPClient: &awayUntil{back: time.Now().Add(time.Hour)}})
		require.NoError(t, err)
		defer client.Close()
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(5*time.Second, cancel)
		_, err = client.Namespace("default").KV.Put(ctx, "k", nil, nil)
		require.ErrorIs(t, err, context.Canceled)
		require.ErrorContains(t, err, "connection refused")
		require.False(t, flotilla.OutcomeUnknown(err))
	})
}
