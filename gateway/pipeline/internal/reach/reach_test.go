package reach

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards"
)

func TestOneReachabilityProbeServesAllSubscribers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var probes, notified atomic.Int64
		results := make(chan bool)
		m := NewMonitor(func(context.Context, shards.ShardID) bool {
			probes.Add(1)
			return <-results
		})
		defer m.Close()
		var stops []func()
		for range 100 {
			stops = append(stops, m.Subscribe(2, func() { notified.Add(1) }))
		}
		results <- true
		results <- false
		synctest.Wait()
		require.EqualValues(t, 100, notified.Load())
		require.True(t, m.IsCutOff(2))
		require.False(t, m.IsCutOff(3))

		for _, stop := range stops {
			stop()
		}
		close(results)
		<-time.After(time.Hour)
		require.EqualValues(t, 4, probes.Load(), "probes stop once no client is interested")
		require.EqualValues(t, 100, notified.Load())
		require.False(t, m.IsCutOff(2))
	})
}
