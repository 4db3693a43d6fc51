package watching_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/watch"
)

// After a namespace has moved, its watches remember the new shard. If the node that serves them fails, they fail over without looking up
// the shard again.
func TestWatchesOfAMovedNamespaceFailOverImmediately(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const watches = 100
		f, at := newFleet(), shards.ShardID(2)
		w := f.caller(t, watch.StreamConfig{})
		defer w.Close()
		moving := place()
		moving.Find = func(_ context.Context, left shards.ShardID) (shards.ShardID, error) {
			if left == at { // the lookup is slow if the namespace has not moved
				<-time.After(100 * time.Millisecond)
			}
			return at, nil
		}
		for range watches {
			require.NoError(t, w.Begin(t.Context(), moving, watch.Spec{}))
		}
		told(t, w)
		at = 3
		gone := make([]watch.Answer, watches)
		for i := range gone {
			gone[i] = watch.Answer{WatchID: int64(i + 1), Canceled: true, Err: &machine.WrongEpochError{Epoch: 2}, Resume: 11}
		}
		f.source("n2").answers <- gone
		<-time.After(time.Minute)
		f.setHosts("n3")
		f.source("n2").breaks()
		began := time.Now()
		asked := func() (n int) {
			f.mu.Lock()
			defer f.mu.Unlock()
			for _, n3 := range f.every["n3"] {
				n3.mu.Lock()
				n += len(n3.asked)
				n3.mu.Unlock()
			}
			return n
		}
		for synctest.Wait(); asked() < watches && time.Since(began) < time.Minute; synctest.Wait() {
			<-time.After(time.Millisecond)
		}
		require.Less(t, time.Since(began), 100*time.Millisecond)
	})
}

// After a namespace moves, only four of its watches restart at a time. If they get no response, the next four start after 100 ms.
func TestRestartingWatchesAfterANamespaceMoveIsThrottled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet()
		w := f.caller(t, watch.StreamConfig{})
		defer w.Close()
		moving := place()
		moving.Find = func(context.Context, shards.ShardID) (shards.ShardID, error) { return 3, nil }
		begin := func(node string, watches int) {
			f.setHosts(node)
			for range watches {
				require.NoError(t, w.Begin(t.Context(), moving, watch.Spec{}))
			}
		}
		begin("n3", 1)
		begin("n2", 10)
		told(t, w)
		f.setHosts("n3")
		n3 := f.source("n3")
		n3.mu.Lock()
		n3.silent, n3.asked = true, nil
		n3.mu.Unlock()
		var gone []watch.Answer
		for id := range int64(10) {
			gone = append(gone, watch.Answer{WatchID: 2 + id, Canceled: true, Err: &machine.WrongEpochError{Epoch: 2}, Resume: 11})
		}
		f.source("n2").answers <- gone
		for _, want := range []int{4, 8, 10} {
			synctest.Wait()
			n3.mu.Lock()
			require.Len(t, n3.asked, want)
			n3.mu.Unlock()
			<-time.After(100 * time.Millisecond)
		}
	})
}
