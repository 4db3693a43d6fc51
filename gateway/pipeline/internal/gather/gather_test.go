package gather_test

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/pipeline/internal/gather"
)

// Items that arrive while others are being processed are batched by kind.
func TestItemsAreBatchedByKind(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := gather.New[string, int](2, 3)
		var mu sync.Mutex
		groups := map[string][][]int{}
		release := make(chan struct{})
		add := func(kind string, items ...int) {
			g.Add(kind, func(taken []int) {
				mu.Lock()
				groups[kind] = append(groups[kind], taken)
				mu.Unlock()
				<-release
			}, items...)
			synctest.Wait()
		}
		add("a", 1)
		add("a", 2)
		for i := range 5 {
			add("a", 3+i)
		}
		add("b", 9)
		require.Equal(t, [][]int{{1}, {2}}, groups["a"], "the others wait for a worker")
		require.Equal(t, [][]int{{9}}, groups["b"], "another kind has its own workers")
		for range 5 {
			release <- struct{}{}
			synctest.Wait()
		}
		require.Equal(t, [][]int{{1}, {2}, {3, 4, 5}, {6, 7}}, groups["a"])
		add("a", 8) // the earlier workers have exited, so this starts a new one
		close(release)
		synctest.Wait()
		require.Equal(t, []int{8}, groups["a"][4])
	})
}

func TestConcurrentBatchesAreSpacedByTheConfiguredInterval(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const interval = 5 * time.Millisecond
		intervals := map[string]time.Duration{"far": interval}
		g := gather.New[string, int](1, 100).WithOverlap(func(kind string) (time.Duration, int) { return intervals[kind], 3 })
		var mu sync.Mutex
		starts := map[string][]time.Duration{}
		began, release := time.Now(), make(chan struct{})
		defer close(release)
		for _, pause := range []time.Duration{time.Millisecond, 2 * interval, interval, time.Second} {
			for _, kind := range []string{"near", "far"} {
				g.Add(kind, func([]int) {
					mu.Lock()
					starts[kind] = append(starts[kind], time.Since(began))
					mu.Unlock()
					<-release
				}, 0)
			}
			<-time.After(pause)
		}
		mu.Lock()
		defer mu.Unlock()
		require.Equal(t, []time.Duration{0}, starts["near"])
		require.Equal(t, []time.Duration{0, interval, 2*interval + time.Millisecond}, starts["far"], "the fourth item exceeds the limit")
	})
}
