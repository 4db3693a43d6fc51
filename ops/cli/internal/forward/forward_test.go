package forward

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/outbound/webhook"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func testForwarder() *forwarder {
	return newForwarder(Config{Settings: flotilla.PushSettings{Concurrency: 8, BackoffMin: time.Second, BackoffMax: time.Hour, RetryPeriod: time.Minute}}, nil)
}

func TestForwarderAdaptsItsConcurrencyAndDelayToWebhookResponses(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := testForwarder()
		for i, step := range []struct {
			id     uint64
			result webhook.Result
			wait   time.Duration
			free   int
		}{
			{1, webhook.Result{Outcome: webhook.Failed, RetryAfter: time.Hour}, 0, 8},
			{1, webhook.Result{Outcome: webhook.Throttled, RetryAfter: time.Minute}, time.Minute, 4},
			{1, webhook.Result{Outcome: webhook.Throttled, RetryAfter: time.Minute}, 0, 4},
			{2, webhook.Result{Outcome: webhook.NoResponse}, 0, 4},
			{3, webhook.Result{Outcome: webhook.Throttled}, 0, 2},
			{4, webhook.Result{Outcome: webhook.Acked}, 0, 3},
			{5, webhook.Result{Outcome: webhook.Unreachable}, time.Second, 1},
		} {
			start := time.Now()
			f.observe(&flotilla.Message{ID: step.id, Deliveries: 1}, step.result)
			require.Equal(t, step.free, f.throttle.await(t.Context()), i)
			require.Equal(t, step.wait, time.Since(start), i)
		}
		require.True(t, f.throttle.begin())
		require.False(t, f.throttle.begin())
	})
}

func TestPoisonMessageIsDeadLetteredAfterTheRetryPeriod(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		result            webhook.Result
		attempts, counted int
	}{
		{webhook.Result{Outcome: webhook.Failed, RetryAfter: time.Second}, 61, 60},
		{webhook.Result{Outcome: webhook.Throttled, Status: 429, RetryAfter: time.Second}, 61, 0},
		{webhook.Result{Outcome: webhook.Throttled, Status: 502}, 7, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			f, counted := testForwarder(), 0
			for attempt := 1; attempt <= c.attempts; attempt++ {
				m := &flotilla.Message{ID: 1, Deliveries: counted + 1, Reason: "failed"}
				f.restoreAttempts(m)
				require.Equal(t, attempt, m.Deliveries)
				nack := f.observe(m, c.result)
				require.Equal(t, attempt == c.attempts, nack.DeadLetter, attempt)
				if !nack.Untried && !nack.DeadLetter {
					counted++
				}
				<-time.After(nack.Delay)
			}
			require.Equal(t, c.counted, counted)
		})
	}
}
