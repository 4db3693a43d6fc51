package watching_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/watch"
)

// interrupt cancels watch 1, as a replica does if it has accepted the watch but cannot read the history.
func (s *fakeSource) interrupt() {
	s.answers <- []watch.Answer{{WatchID: 1, Canceled: true, Err: &shards.NotLeaderError{Shard: 2}}}
	synctest.Wait()
}

func (s *fakeSource) begun() int { return strings.Count(s.seen(), "begin") }

func TestWatchFailsOverFromNodesThatKeepInterruptingIt(t *testing.T) {
	for name, fail := range map[string]func(*fakeSource){"watch ends": (*fakeSource).interrupt, "stream ends": (*fakeSource).breaks} {
		t.Run(name, func(t *testing.T) {
			watchTest(t, func(w *caller) {
				t, f := w.t, w.fleet
				require.NoError(t, w.begin(1, 5))
				told(t, w)
				f.setHosts("n2", "n3", "n4")
				for _, node := range []string{"n2", "n2", "n3"} {
					require.NotNil(t, f.source(node), "%s was not tried", node)
					fail(f.source(node))
					synctest.Wait()
				}
				require.Equal(t, "begin 1 of 1024 on 2 from 5", f.source("n4").seen())
				f.source("n4").give(1, false, 5)
				require.Equal(t, "1 5", told(t, w))
			})
		})
	}
}

func TestWatchIsRetriedWithBackoffAndThenCanceledIfNoNodeCanServeIt(t *testing.T) {
	watchTest(t, func(w *caller) {
		t := w.t
		require.NoError(t, w.begin(1, 5))
		told(t, w)
		n2, interrupted := w.fleet.source("n2"), 0
		interruptFor := func(d time.Duration) {
			for start := time.Now(); time.Since(start) < d; <-time.After(10 * time.Millisecond) {
				for ; n2.begun() > interrupted; interrupted++ {
					require.Less(t, interrupted, 1000)
					n2.interrupt()
				}
			}
		}
		interruptFor(time.Second)
		require.Less(t, interrupted, 70)
		silent(t, w)
		interruptFor(30 * time.Second)
		require.Contains(t, told(t, w), "1 canceled at 5 (")
		require.Zero(t, w.Len())
	})
}

func TestOccasionallyInterruptedWatchResumesWithoutBackoff(t *testing.T) {
	watchTest(t, func(w *caller) {
		t := w.t
		require.NoError(t, w.begin(1, 5))
		told(t, w)
		n2 := w.fleet.source("n2")
		for i := range 300 {
			if i < 150 {
				n2.give(1, false, mvcc.Revision(5+i))
				told(t, w)
			} else {
				<-time.After(time.Minute)
			}
			n2.interrupt()
			require.Equal(t, i+2, n2.begun(), "the watch resumes without a pause")
		}
	})
}
