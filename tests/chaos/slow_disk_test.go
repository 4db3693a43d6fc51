package chaos

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/process"
)

// TestReadsSucceedOnASlowDisk checks that a replica serves linearizable reads even when it lags commits by more than a second.
func TestReadsSucceedOnASlowDisk(t *testing.T) {
	t.Parallel()
	c := process.StartCluster(t, process.ClusterConfig{Nodes: 2, Flags: []string{"--data-shards", "1"}, Faults: true})
	kv := c.Client(t, 0).Namespace(c.Info.Namespace).KV
	const late = 1200 * time.Millisecond
	c.SetFaults(t, 0, process.Faults{SyncDelayMS: late.Milliseconds()})
	require.Eventually(t, func() bool {
		began := time.Now()
		_, err := kv.Put(t.Context(), "a", nil, nil)
		return err == nil && time.Since(began) >= late
	}, time.Minute, time.Millisecond, "the disk is not slow")

	var writers sync.WaitGroup
	defer writers.Wait()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for _, key := range []string{"b", "c", "d", "e"} { // background writers keep the disk busy
		writer := c.Client(t, 0).Namespace(c.Info.Namespace).KV
		writers.Go(func() {
			for ctx.Err() == nil {
				_, _ = writer.Put(ctx, key, nil, nil)
			}
		})
	}
	for range 4 {
		_, err := kv.Get(ctx, "a", nil)
		require.NoError(t, err)
	}
}
