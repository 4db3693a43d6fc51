package pushrules

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPushTargetIsPausedOnlyOnceForTheSameRateLimitedMessage(t *testing.T) {
	t.Parallel()
	h := Health{Concurrency: 10}
	h.Observe(1000, Result{Kind: RateLimited, MessageID: 1, Attempt: 1, RetryAfterMS: 20_000})
	require.Zero(t, h.Free(20_000, 0))

	h.Observe(21_000, Result{Kind: Success, MessageID: 2, Attempt: 1})
	h.Observe(21_100, Result{Kind: RateLimited, MessageID: 1, Attempt: 2, RetryAfterMS: 20_000})
	require.Positive(t, h.Free(21_100, 0))
}

func TestProbesOfAnUnavailablePushTargetRespectTheRetryAfterHeader(t *testing.T) {
	t.Parallel()
	h := Health{Concurrency: 10}
	for id := range uint64(PoisonMax + 1) {
		h.Observe(1000, Result{Kind: Unavailable, MessageID: id, Attempt: 1})
	}
	h.Observe(2000, Result{Kind: Unavailable, MessageID: 1, Attempt: 2, RetryAfterMS: 20_000})
	require.EqualValues(t, 22_000, h.NextMS(2000, 0))
}
