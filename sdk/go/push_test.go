package flotilla_test

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const (
	pushKey  = "a key that only tests use"
	pushBody = `{"type":"message","namespace":"n","queue":"q","message_id":"9007199254740993","body":"/wA=","encoding":"base64","attempt":2}`
)

var pushSecret = "whsec_" + base64.StdEncoding.EncodeToString([]byte(pushKey))

func signedPush(body string, age time.Duration) *http.Request {
	timestamp := strconv.FormatInt(time.Now().Add(-age).Unix(), 10)
	mac := hmac.New(sha256.New, []byte(pushKey))
	fmt.Fprint(mac, "msg_1."+timestamp+"."+body)
	r := httptest.NewRequest(http.MethodPost, "/", strings.NewReader(body))
	r.Header.Set("Webhook-Id", "msg_1")
	r.Header.Set("Webhook-Timestamp", timestamp)
	r.Header.Set("Webhook-Signature", "v1,other v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)))
	return r
}

func pushHandler(t *testing.T, handle func(context.Context, *flotilla.Message) error) http.Handler {
	t.Helper()
	handler, err := flotilla.NewPushHandler(handle, flotilla.PushHandlerOptions{Secrets: []string{pushSecret}})
	require.NoError(t, err)
	return handler
}

// This test is not parallel, because it replaces the output of the default logger.
func TestPushHandlerLogsFailuresByDefault(t *testing.T) {
	var logged strings.Builder
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged)
	serve := func(result error, age time.Duration) {
		handler := pushHandler(t, func(context.Context, *flotilla.Message) error { return result })
		handler.ServeHTTP(httptest.NewRecorder(), signedPush(pushBody, age))
	}

	serve(flotilla.RetryAfter(time.Second, nil), 0)
	serve(flotilla.DeferAck(time.Second), 0)
	serve(nil, time.Hour)
	require.Empty(t, logged.String())

	serve(errors.New("the mail server is down"), 0)
	require.Contains(t, logged.String(), `queue=q message=9007199254740993 error="the mail server is down"`)
}

func TestPushHandlerResponses(t *testing.T) {
	failure := errors.New("failed")
	for _, c := range []struct {
		result        error
		status        int
		header, value string
	}{
		{nil, 204, "Flotilla-Defer-Ack", ""},
		{failure, 500, "Flotilla-No-Retry", ""},
		{flotilla.Permanent(failure), 422, "Flotilla-No-Retry", "true"},
		{flotilla.RetryAfter(1500*time.Millisecond, nil), 500, "Retry-After", "2"},
		{flotilla.DeferAck(time.Minute), 202, "Flotilla-Defer-Ack", "60"},
	} {
		w := httptest.NewRecorder()
		pushHandler(t, func(ctx context.Context, m *flotilla.Message) error {
			require.Equal(t, []any{uint64(1<<53 + 1), []byte{255, 0}, 2, "msg_1"}, []any{m.ID, m.Body, m.Deliveries, m.Push.ID})
			require.ErrorIs(t, m.Nack(ctx, 0), flotilla.ErrInvalid)
			return c.result
		}).ServeHTTP(w, signedPush(pushBody, 0))
		require.Equal(t, c.status, w.Code)
		require.Equal(t, c.value, w.Header().Get(c.header))
	}
}

func TestPushHandlerRejectsBadRequests(t *testing.T) {
	_, err := flotilla.NewPushVerifier("")
	require.ErrorIs(t, err, flotilla.ErrInvalid, "an unset variable must not become a key")
	consumed, forged := signedPush(pushBody, 0), signedPush(pushBody, 0)
	_, _ = io.ReadAll(consumed.Body)
	forged.Header.Set("Webhook-Id", "msg_2")
	huge := signedPush(strings.Repeat(" ", 5<<20), 0)
	for r, want := range map[*http.Request]string{
		consumed:                         "500 .*already consumed",
		forged:                           "401 .*signing secret",
		signedPush(pushBody, time.Hour):  "401 .*clock",
		signedPush(pushBody, -time.Hour): "401 .*clock",
		signedPush("{}", 0):              "401 .*envelope",
		signedPush(pushBody, 0):          "500 .*panicked",
		huge:                             "413",
	} {
		w := httptest.NewRecorder()
		pushHandler(t, func(context.Context, *flotilla.Message) error { panic("called") }).ServeHTTP(w, r)
		require.Regexp(t, want, fmt.Sprint(w.Code, w.Body))
	}
}

func TestPushVerifierAcceptsASecretWithAByteOrderMarkAndCRLF(t *testing.T) {
	verifier, err := flotilla.NewPushVerifier("\ufeff" + pushSecret + "\r\n")
	require.NoError(t, err)
	_, err = verifier.Verify(signedPush(pushBody, 0).Header, []byte(pushBody))
	require.NoError(t, err)
}

func FuzzPushVerifier(f *testing.F) {
	verifier, err := flotilla.NewPushVerifier(pushSecret)
	require.NoError(f, err)
	f.Add(pushBody)
	f.Fuzz(func(t *testing.T, body string) {
		header := signedPush(body, 0).Header
		_, err := verifier.Verify(header, []byte(body))
		require.NotErrorIs(t, err, flotilla.ErrPushSignature)
		_, err = verifier.Verify(header, []byte(body+" "))
		require.ErrorIs(t, err, flotilla.ErrPushSignature)
	})
}

func TestPushedJobCanBeAcknowledgedLaterInATransaction(t *testing.T) {
	t.Parallel()
	ctx, ns := t.Context(), wholeNamespace("push-jobs")
	var jobs flotilla.Jobs
	accepted := make(chan *flotilla.Job[welcome], 10)
	flotilla.HandleJob(&jobs, func(_ context.Context, job *flotilla.Job[welcome]) error {
		accepted <- job
		return flotilla.DeferAck(time.Hour)
	})
	server := httptest.NewServer(pushHandler(t, jobs.Handle))
	defer server.Close()
	_, err := ns.PushTargets.Set(ctx, "q", flotilla.PushSettings{URL: server.URL}, &flotilla.SetPushOptions{SigningSecret: pushSecret})
	require.NoError(t, err)
	_, err = ns.Schedules.PutJob(ctx, flotilla.Schedule{Name: "hourly", Every: time.Hour, Queue: "q"}, welcome{"ada"})
	require.NoError(t, err)
	_, err = ns.Schedules.Run(ctx, "hourly")
	require.NoError(t, err)
	require.Eventually(t, func() bool {
		target, err := ns.PushTargets.Get(ctx, "q")
		return err == nil && len(target.Attempts) == 1 && target.Attempts[0].Status == http.StatusAccepted
	}, time.Minute, 10*time.Millisecond)
	job := <-accepted
	require.Equal(t, []string{"ada", "hourly"}, []string{job.Args.Address, job.Push.Schedule})
	require.NotZero(t, job.Push.DueAt)
	_, err = ns.KV.Txn(ctx, flotilla.Txn{Then: []flotilla.Op{flotilla.OpPut("done", nil, nil), flotilla.OpAck(job.Message)}})
	require.NoError(t, err)
	info, err := ns.Queue("q").Info(ctx)
	require.NoError(t, err)
	require.Equal(t, []any{true, uint64(1)}, []any{info.HasPushTarget, info.Acked})
}

func TestPushTargets(t *testing.T) {
	t.Parallel()
	ctx, targets := t.Context(), wholeNamespace("push-targets").PushTargets
	server := httptest.NewServer(pushHandler(t, new(flotilla.Jobs).Handle))
	defer server.Close()
	settings := flotilla.PushSettings{
		URL: server.URL, Headers: map[string]string{"X-Team": "a"}, Timeout: time.Minute, Concurrency: 3,
		RetryPeriod: time.Hour, BackoffMin: 2 * time.Second, BackoffMax: 3 * time.Second,
	}
	secret, err := targets.Set(ctx, "q", settings, nil)
	require.NoError(t, err)
	require.Contains(t, secret, "whsec_")
	rotate := func(opts *flotilla.RotatePushOptions) int {
		_, err := targets.RotateSecret(ctx, "q", opts)
		require.NoError(t, err)
		attempt, err := targets.Test(ctx, "q")
		require.NoError(t, err)
		return attempt.Status
	}
	require.Equal(t, http.StatusNoContent, rotate(&flotilla.RotatePushOptions{SigningSecret: pushSecret}))
	require.Equal(t, http.StatusUnauthorized, rotate(&flotilla.RotatePushOptions{Overlap: new(time.Duration)}))

	require.NoError(t, targets.Pause(ctx, "q"))
	var listed []any
	for target, err := range targets.List(ctx, "") {
		listed = append(listed, err, target.Settings, target.State)
	}
	require.Equal(t, []any{nil, settings, flotilla.PushPaused}, listed)
	require.NoError(t, targets.Resume(ctx, "q"))
	deleted, err := targets.Delete(ctx, "q")
	require.NoError(t, err)
	require.True(t, deleted)
	_, err = targets.Get(ctx, "q")
	require.ErrorIs(t, err, flotilla.ErrPushTargetNotFound)
}

func TestConsumeHonorsRetryAfter(t *testing.T) {
	t.Parallel()
	q := wholeNamespace("retry-after").Queue("q")
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	_, err := q.Send(ctx, nil, nil)
	require.NoError(t, err)
	require.NoError(t, q.Consume(ctx, func(context.Context, *flotilla.Message) error {
		stop()
		return flotilla.RetryAfter(time.Hour, nil)
	}, &flotilla.ConsumeOptions{Backoff: func(int) time.Duration { return 0 }}))
	info, err := q.Info(t.Context())
	require.NoError(t, err)
	require.Equal(t, 1, info.Delayed)
}
