package flotilla_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// Each job gets its own result, even though the results together exceed the size limit of one request. Every third job has no
// result.
func TestEachJobInABatchGetsItsOwnResult(t *testing.T) {
	t.Parallel()
	const count = 450
	ctx, q := t.Context(), wholeNamespace("batched-results").Queue("jobs")
	require.NoError(t, q.Set(ctx, flotilla.QueueSettings{JobRetention: time.Hour, Visibility: time.Hour}))
	_, err := q.SendAll(ctx, make([]flotilla.NewMessage, count)...)
	require.NoError(t, err)
	var messages []*flotilla.Message
	for len(messages) < count {
		received, err := q.Receive(ctx, &flotilla.ReceiveOptions{Max: 100})
		require.NoError(t, err)
		messages = append(messages, received...)
	}
	resultOf := func(id uint64) []byte {
		return bytes.Repeat([]byte{byte(id)}, int(min(id%3, 1))*flotilla.JobResultBytesMax)
	}
	var acking sync.WaitGroup
	errs := make([]error, count)
	for i, m := range messages {
		acking.Go(func() { errs[i] = errors.Join(m.SetResult(resultOf(m.ID)), m.Ack(ctx)) })
	}
	acking.Wait()
	require.NoError(t, errors.Join(errs...))

	listed := 0
	for job, err := range q.Jobs(ctx, flotilla.JobDone) {
		require.NoError(t, err)
		whole, err := q.Job(ctx, flotilla.JobID(job.ID))
		require.NoError(t, err)
		require.Equal(t, string(resultOf(job.ID)), string(whole.Result))
		listed++
	}
	require.Equal(t, count, listed)
}

func TestPushHandlerCanReturnAJobResult(t *testing.T) {
	t.Parallel()
	serve := func(body, result string) *httptest.ResponseRecorder {
		w := httptest.NewRecorder()
		pushHandler(t, func(_ context.Context, m *flotilla.Message) error { return m.SetResult([]byte(result)) }).ServeHTTP(w, signedPush(body, 0))
		return w
	}
	tracked := strings.Replace(pushBody, "{", `{"tracked":true,`, 1)
	w := serve(tracked, "42")
	require.Equal(t, []any{http.StatusOK, "body", "42"}, []any{w.Code, w.Header().Get("Flotilla-Result"), w.Body.String()})
	require.Equal(t, http.StatusNoContent, serve(pushBody, "42").Code)
	require.Equal(t, "true", serve(tracked, strings.Repeat("x", flotilla.JobResultBytesMax+1)).Header().Get("Flotilla-No-Retry"))
}

func TestShutdownReturnsTheJobOfAHandlerThatNoticedIt(t *testing.T) {
	t.Parallel()
	q := wholeNamespace("deployed").Queue("jobs")
	require.NoError(t, q.Set(t.Context(), flotilla.QueueSettings{JobRetention: time.Hour}))
	want := map[string]flotilla.JobState{
		"returns": flotilla.JobReady, "fails": flotilla.JobReady, "permanent": flotilla.JobReady, "outer": flotilla.JobReady,
		"acks": flotilla.JobDone, "unaware": flotilla.JobDone,
	}
	sent := map[string]*flotilla.SendResult{}
	var started sync.WaitGroup
	for body := range want {
		job, err := q.Send(t.Context(), []byte(body), nil)
		require.NoError(t, err)
		sent[body] = job
		started.Add(1)
	}
	outer, stop := context.WithCancel(t.Context())
	go func() {
		started.Wait()
		stop()
	}()
	graceOver := make(chan struct{})
	require.NoError(t, q.Consume(outer, func(ctx context.Context, m *flotilla.Message) error {
		started.Done()
		switch string(m.Body) {
		case "outer":
			<-outer.Done()
			return outer.Err()
		case "unaware":
			<-graceOver
			return nil
		}
		<-ctx.Done()
		switch string(m.Body) {
		case "fails":
			return ctx.Err()
		case "permanent":
			return flotilla.Permanent(errors.New("interrupted"))
		case "acks":
			return m.Ack(context.WithoutCancel(ctx))
		}
		close(graceOver)
		return nil
	}, &flotilla.ConsumeOptions{Grace: time.Millisecond}))
	for body, state := range want {
		job, err := q.Job(t.Context(), sent[body])
		require.NoError(t, err)
		require.Equal(t, state, job.State, body)
		require.Empty(t, job.Failures, body)
	}
}

func TestPushHandlerThatNoticedACanceledRequestDoesNotAcknowledge(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	w := httptest.NewRecorder()
	pushHandler(t, func(ctx context.Context, _ *flotilla.Message) error {
		cancel()
		<-ctx.Done()
		return nil
	}).ServeHTTP(w, signedPush(pushBody, 0).WithContext(ctx))
	require.Equal(t, http.StatusInternalServerError, w.Code)
}

func TestThousandsOfWaitsUseAtMostFourConnections(t *testing.T) {
	t.Parallel()
	const count = 5000
	ctx, q := t.Context(), wholeNamespace("many-waits").Queue("jobs")
	require.NoError(t, q.Set(ctx, flotilla.QueueSettings{JobRetention: time.Hour}))
	var sent []*flotilla.SendResult
	for len(sent) < count {
		results, err := q.SendAll(ctx, make([]flotilla.NewMessage, 1000)...)
		require.NoError(t, err)
		sent = append(sent, results...)
	}
	var counted traffic
	relay := countingRelay(t, strings.TrimPrefix(exampleNode.URL, "http://"), &counted)
	client, err := flotilla.New(flotilla.Config{URL: "http://" + relay.Addr().String(), APIKey: exampleNode.APIKey, Timeout: time.Minute})
	require.NoError(t, err)
	defer client.Close()
	ns := client.Namespace("many-waits")
	errs := make(chan error, count)
	for i := range sent {
		go func() {
			_, err := ns.Queue("jobs").WaitJob(ctx, sent[i])
			errs <- err
		}()
	}
	var observing sync.WaitGroup
	var failed atomic.Bool
	for range count {
		observing.Add(1)
		go func() {
			started := sync.OnceFunc(observing.Done)
			defer started()
			for _, err := range ns.Elections.Observe(ctx, "leader") {
				if err != nil {
					failed.Store(true)
				}
				started()
			}
		}()
	}
	observing.Wait()
	require.False(t, failed.Load())
	require.Eventually(t, func() bool {
		return counted.bytes.Load() > int64(count*(len(sent[0].Handle)+len("type.googleapis.com/flotilla.v1.GetJobRequest")))
	}, time.Minute, 10*time.Millisecond)
	_, err = ns.KV.Put(ctx, "key", nil, nil)
	require.NoError(t, err)
	require.Empty(t, errs)
	_, err = ns.Queue("jobs").Purge(ctx)
	require.NoError(t, err)
	for range count {
		require.ErrorIs(t, <-errs, flotilla.ErrJobCanceled)
	}
	require.LessOrEqual(t, counted.connections.Load(), int64(4))
}

// traffic counts a client's connections, and the bytes that it sends.
type traffic struct{ connections, bytes atomic.Int64 }

func (c *traffic) Write(p []byte) (int, error) {
	c.bytes.Add(int64(len(p)))
	return len(p), nil
}

// countingRelay forwards connections to an address until the test ends.
func countingRelay(t *testing.T, to string, counted *traffic) net.Listener {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { listener.Close() })
	pass := func(from, to net.Conn, seen io.Writer) {
		defer to.Close()
		_, _ = io.Copy(to, io.TeeReader(from, seen))
	}
	go func() {
		for near, err := listener.Accept(); err == nil; near, err = listener.Accept() {
			counted.connections.Add(1)
			if far, err := net.Dial("tcp", to); err == nil {
				go pass(near, far, counted)
				go pass(far, near, io.Discard)
			}
		}
	}()
	return listener
}
