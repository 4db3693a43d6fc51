package flotilla

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// A broken stream is charged to the retry budget only once, even if many calls were in flight on it.
func TestStreamFailureDoesNotExhaustTheRetryBudget(t *testing.T) {
	t.Parallel()
	var b retryBudget
	b.init()
	for range 3 {
		end := new(streamFailure)
		for range retryBudgetTenthsMax {
			require.True(t, b.spend(broken(errStreamsBlocked, true, end)))
		}
	}
	require.Equal(t, retryBudgetTenthsMax-30, b.tenths)
	for range b.tenths / 10 {
		require.True(t, b.spend(unreachable(errStreamsBlocked, true)))
	}
	require.False(t, b.spend(unreachable(errStreamsBlocked, true)))
}

// A partitioned node times out an operation after ten seconds, regardless of the caller's deadline. The client must therefore
// retry until that deadline.
func TestServerTimeoutsAreRetriedUntilTheCallersDeadline(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		timedOut := &Error{Code: connect.CodeDeadlineExceeded, Reason: flotillav1.Reason_REASON_DEADLINE_EXCEEDED}
		call := func(timeout time.Duration) error {
			attempts := 0
			return new(Client).retry(t.Context(), time.Now().Add(timeout), false, func(context.Context) error {
				if attempts++; attempts > 1 {
					return nil
				}
				<-time.After(10 * time.Second)
				return timedOut
			})
		}
		require.NoError(t, call(time.Minute))
		require.Same(t, timedOut, call(10*time.Second))
		require.False(t, OutcomeUnknown(timedOut))
	})
}
