package watch_test

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/mvcc/mvcctest"
	"github.com/flotillakv/flotilla/shards/watch"
)

func heapBytes() uint64 {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}

// An idle watch uses less than 1,500 bytes, and closing its stream frees that memory.
//
//nolint:paralleltest // the test measures the heap of the whole process
func TestIdleWatchesTakeLittleMemory(t *testing.T) {
	const watches, streams = 10_000, 4
	s := newShard(t, watch.Config{})
	before := heapBytes()
	clients := make([]*watch.Stream, streams)
	for i := range clients {
		clients[i] = watch.NewStream(watch.StreamConfig{})
	}

	for i := range watches {
		spec := prefixSpec(fmt.Sprintf("service/%05d/", i))
		require.NoError(t, clients[i%streams].Create(s.hub, watch.Owner{Tenant: "t", Namespace: testNamespace}, spec))
	}
	for _, c := range clients {
		for told := 0; told < watches/streams; {
			answers, err := c.Next(t.Context(), nil)
			require.NoError(t, err)

			told += len(answers)
		}
	}
	each := (heapBytes() - before) / watches
	t.Logf("%d bytes per watch", each)
	require.Less(t, each, uint64(1500))
	require.Equal(t, watches, s.accounts.Watches())

	for _, c := range clients {
		c.Close()
	}
	require.Zero(t, s.accounts.Watches())
	require.Less(t, heapBytes(), before+watches*50, "closing the streams frees the memory of their watches")
}

// The buffers of a client that reads nothing stay within the limit, regardless of the amount of data written.
func TestStalledClientStaysWithinBufferLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, watch.Config{WatchBytesMax: 10_000, TenantBytesMax: 15_000})
		c := newClient(t, s, watch.StreamConfig{})
		for range 5 {
			c.create(prefixSpec(""))
		}

		most := int64(0)
		for i := range 1000 {
			s.put(fmt.Sprint("k", i), "some value")
			synctest.Wait()
			most = max(most, s.accounts.WaitingBytes())
		}
		require.LessOrEqual(t, most, int64(15_500))

		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		counts := map[int64]int{}
		for total := 0; total < 5000; {
			answers, err := c.Next(ctx, nil)
			require.NoError(t, err)

			for _, a := range answers {
				counts[a.WatchID] += len(a.Events)
				total += len(a.Events)
			}
		}
		require.Equal(t, map[int64]int{1: 1000, 2: 1000, 3: 1000, 4: 1000, 5: 1000}, counts)
	})
}

// BenchmarkPublish measures the cost of a put for the apply goroutine and for the workers that distribute events. It runs with no
// watches, with one matching watch, and with thousands of watches that do not match.
func BenchmarkPublish(b *testing.B) {
	for _, test := range []struct {
		name    string
		watches int
		hits    bool
	}{{"nobody watches", 0, false}, {"one watch", 1, true}, {"10000 other watches", 10_000, false}} {
		b.Run(test.name, func(b *testing.B) {
			s := newShard(b, watch.Config{})
			stream := watch.NewStream(watch.StreamConfig{})
			defer stream.Close()

			for i := range test.watches {
				spec := prefixSpec(fmt.Sprintf("other/%05d/", i))
				if test.hits {
					spec = prefixSpec("")
				}
				require.NoError(b, stream.Create(s.hub, watch.Owner{Tenant: "t", Namespace: testNamespace}, spec))
			}

			if test.watches > 0 {
				ctx, cancel := context.WithCancel(b.Context())
				defer cancel()
				go func() {
					var answers []watch.Answer
					for ctx.Err() == nil {
						answers, _ = stream.Next(ctx, answers[:0])
					}
				}()
			}

			i := 0
			for b.Loop() {
				if i%10_000 == 9999 {
					b.StopTimer() // resetting the in-memory store is not part of the measurement
					s.mu.Lock()
					s.store = mvcctest.NewStore()
					s.mu.Unlock()
					b.StartTimer()
				}

				s.put(fmt.Sprintf("k%d", i%10_000), "value")
				i++
			}
		})
	}
}

// BenchmarkFanOut measures the delivery of one put to a thousand watches on ten streams, until the Next method returns the events.
func BenchmarkFanOut(b *testing.B) {
	const watches, streams = 1000, 10
	s := newShard(b, watch.Config{})
	var seen sync.WaitGroup
	for range streams {
		stream := watch.NewStream(watch.StreamConfig{})
		defer stream.Close()

		for range watches / streams {
			require.NoError(b, stream.Create(s.hub, watch.Owner{Tenant: "t", Namespace: testNamespace}, prefixSpec("")))
		}
		seen.Go(func() {
			var answers []watch.Answer
			for left := watches / streams * (b.N + 1); left > 0; {
				var err error
				if answers, err = stream.Next(b.Context(), answers[:0]); err != nil {
					return
				}

				for _, a := range answers {
					left -= len(a.Events)
				}
			}
		})
	}

	b.ResetTimer()
	for i := range b.N + 1 {
		s.put(fmt.Sprint("k", i%100), "value")
	}
	seen.Wait()
	b.ReportMetric(float64(b.N+1)*watches/b.Elapsed().Seconds(), "events/s")
}

// The memory that one commit needs does not grow with the number of its events times the number of watches.
//
//nolint:paralleltest // the test counts the allocations of the whole process
func TestOneCommitIsHeldOnceForAllWatches(t *testing.T) {
	const watches, keys = 4000, 5000
	for name, spec := range map[string]func(int) watch.Spec{
		"one prefix":       func(int) watch.Spec { return prefixSpec("k") },
		"different ranges": func(i int) watch.Spec { return watch.Spec{Start: []byte("k"), End: fmt.Appendf(nil, "l%d", i)} },
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newShard(t, watch.Config{})
			var puts []func(mvcc.Writer, *mvcc.State) error
			for i := range keys {
				puts = append(puts, s.putting(fmt.Sprint("k", i), ""))
			}
			s.apply(puts...)
			stalled, reader := watch.NewStream(watch.StreamConfig{}), newClient(t, s, watch.StreamConfig{})
			defer stalled.Close()
			for i := range watches {
				require.NoError(t, stalled.Create(s.hub, watch.Owner{Tenant: "t", Namespace: testNamespace}, spec(i)))
			}
			reader.create(spec(0))
			reader.next()

			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			s.delete("k")
			synctest.Wait()
			runtime.ReadMemStats(&after)
			require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(64<<20), name)

			answers, err := reader.Next(t.Context(), nil)
			require.NoError(t, err)
			require.Len(t, answers[0].Events, keys, name)
		})
	}
}
