package chaos

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/tests/faultnet"
	"github.com/flotillakv/flotilla/tests/inprocess"
)

// Between regions, a namespace move copies only a few chunks of data per second, so concurrent writers are easily faster than the copy.
// The move must still finish, and no write may fail. With ascending keys, the copy falls behind while it scans the keys. With overwritten
// keys, it falls behind while it replays the changes.
func TestNamespaceMoveFinishesEvenIfWritesOutpaceTheCopying(t *testing.T) {
	t.Parallel()
	for name, keyOf := range map[string]func(write int64) string{
		"ascending keys":   func(write int64) string { return fmt.Sprintf("log/%09d", write) },
		"overwritten keys": func(write int64) string { return fmt.Sprint("key/", write%4) },
	} {
		t.Run(name, func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) {
				if !fakeclock.Active() {
					t.Skip("on the real clock, the rates depend on the machine")
				}
				c := startRegionCluster(t, regionConfig{replicas: 3})
				s, kv := clusterSite(t, c.Cluster), c.connectTo(0).KV
				fillKilobytes(t, kv, 1000)
				// Slow down the network, so that fewer writes are needed to outpace the copying. The simulated disks then need less
				// memory.
				for _, other := range []string{"b", "c"} {
					c.setLinks(preferredRegion, other, faultnet.Condition{Delay: 150 * time.Millisecond})
				}
				before, err := kv.Put(t.Context(), "marker", nil, nil)
				require.NoError(t, err)

				var writes atomic.Int64
				var stopped atomic.Bool
				var writers sync.WaitGroup
				stop := func() { stopped.Store(true); writers.Wait() }
				defer stop()
				for range 5 {
					writers.Go(func() {
						for value := make([]byte, 32<<10); !stopped.Load(); {
							if _, err := kv.Put(t.Context(), keyOf(writes.Add(1)), value, nil); err != nil {
								t.Errorf("write during the move: %v", err)
								return
							}
						}
					})
				}
				began, to := time.Now(), s.begin(t)
				require.Eventually(t, func() bool { return s.shard(t) == to }, 4*time.Minute, time.Second, "the move does not finish")
				stop()
				t.Logf("the move took %v, during %d writes", time.Since(began), writes.Load())

				after, err := kv.Put(t.Context(), "marker", nil, nil)
				require.NoError(t, err)
				require.EqualValues(t, writes.Load()+1, after.Revision-before.Revision)
			})
		})
	}
}
