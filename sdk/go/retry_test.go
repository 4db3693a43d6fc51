package flotilla

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// One stream failure must not exhaust the retry budget, even with thousands of calls.
func TestOneCutCostsOne(t *testing.T) {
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
