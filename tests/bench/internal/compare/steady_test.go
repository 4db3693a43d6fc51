package compare

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// A server stall delays every call that was scheduled to start during the stall, not only the calls in flight.
func TestFixedRateLatencyIsMeasuredFromTheScheduledStartOfACall(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		w := harness.Workload{Op: func(context.Context, *harness.Caller) error {
			if since := time.Since(began); since >= 2*time.Second && since < 3*time.Second {
				time.Sleep(3*time.Second - since) //nolint:forbidigo // the bubble's time
			}
			return nil
		}}
		calls, err := runPaced(t.Context(), w, []*harness.Caller{{}, {}}, 100, 5*time.Second)
		require.NoError(t, err)
		require.Len(t, calls, 500)
		r := resultOfSteady(calls, 5*time.Second)
		require.InDelta(t, 100, r.PerSecond, 0.1)
		require.Equal(t, time.Second, r.Max)
		require.Equal(t, []time.Duration{0, 0, time.Second, 0, 0}, r.Seconds)
		require.Zero(t, r.P50)
		require.InDelta(t, 0.95, r.P99.Seconds(), 0.01) // a fifth of the calls are delayed, uniformly by up to a second

		file := filepath.Join(t.TempDir(), "waits.svg")
		require.NoError(t, plotSteady(&harness.Both[steadyResult]{Flotilla: r, Etcd: r}, "etcd", file))
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		require.Contains(t, string(text), "etcd")
	})
}
