package host

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestReadGateHoldsBackOnlyTheTenantWithManyReads(t *testing.T) {
	t.Parallel()
	g := newReadGate()
	var lanes []*readLane
	for range 2 * g.width {
		lane, err := g.enter(t.Context(), "noisy")
		require.NoError(t, err)
		lanes = append(lanes, lane)
	}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := g.enter(canceled, "noisy")
	require.ErrorIs(t, err, context.Canceled)

	quiet, err := g.enter(t.Context(), "quiet")
	require.NoError(t, err)
	g.leave("quiet", quiet)
	for _, lane := range lanes {
		g.leave("noisy", lane)
	}
	require.Empty(t, g.lanes)
	require.Zero(t, g.running.Load())

	require.False(t, g.gatesGet())
	g.sawValue(largeValueBytes)
	require.True(t, g.gatesGet())
}
