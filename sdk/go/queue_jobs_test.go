package flotilla_test

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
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
