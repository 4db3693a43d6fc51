package chaos

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
)

// A timedCall makes one call whose latency is measured. It receives the call's sequence number.
type timedCall func(ctx context.Context, i int) error

func putCall(kv *flotilla.KV) timedCall {
	return func(ctx context.Context, i int) error {
		_, err := kv.Put(ctx, fmt.Sprint("put/", i%1000), []byte("value"), nil)
		return err
	}
}

func getCall(kv *flotilla.KV) timedCall {
	return func(ctx context.Context, _ int) error {
		_, err := kv.Get(ctx, "key", nil)
		return err
	}
}

// callAtRate starts calls at even intervals, without waiting for earlier calls, until the callback (more) returns false. It returns the
// sorted latencies. A call that fails also fails the test.
func callAtRate(t *testing.T, perSecond int, more func(i int) bool, call timedCall) []time.Duration {
	t.Helper()
	var mu sync.Mutex
	var latencies []time.Duration
	var calls sync.WaitGroup
	due := time.NewTicker(time.Second / time.Duration(perSecond))
	defer due.Stop()
	for i := 0; more(i) && !t.Failed(); i++ {
		began := <-due.C
		calls.Go(func() {
			if err := call(t.Context(), i); err != nil {
				t.Errorf("call %d: %v", i, err)
			}
			mu.Lock()
			defer mu.Unlock()
			latencies = append(latencies, time.Since(began))
		})
	}
	calls.Wait()
	slices.Sort(latencies)
	return latencies
}

// TestRegionLatency measures puts and linearizable gets on every node, one call at a time and at 2,000 calls per second. The
// nodes include the leader, followers in two other regions, and nodes that forward their reads because they have no replica.
func TestRegionLatency(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		if !fakeclock.Active() {
			t.Skip("its limits hold only on the fake clock: run make test")
		}
		c := startRegionCluster(t, regionConfig{replicas: 3})
		c.operate("placement", "pause")
		for node, region := range regionOfNode {
			kv := c.connectTo(node).KV
			_, err := kv.Put(t.Context(), "key", []byte("value"), nil)
			require.NoError(t, err)
			// A replica's first read waits until its history has been compared with the other replicas.
			require.NoError(t, getCall(kv)(t.Context(), 0))
			// The latency target is 30 ms plus the round trip to the leaders' region. CPUs and disks take no time on the fake clock, so
			// the limit is 5 ms lower to allow for them.
			limit := 25*time.Millisecond + roundTrip(region, preferredRegion)
			for _, load := range []struct {
				name             string
				call             timedCall
				perSecond, count int
			}{
				{"put alone", putCall(kv), 10, 3},
				{"get alone", getCall(kv), 10, 3},
				{"put at 2,000/s", putCall(kv), 2000, 400},
				{"get at 2,000/s", getCall(kv), 2000, 400},
			} {
				latencies := callAtRate(t, load.perSecond, func(i int) bool { return i < load.count }, load.call)
				require.Len(t, latencies, load.count)
				p50, p99 := latencies[load.count/2], latencies[load.count*99/100]
				t.Logf("n%d in %s, %s: p50 %v, p99 %v", node+1, region, load.name, p50, p99)
				require.LessOrEqual(t, p50, limit, "n%d, %s", node+1, load.name)
			}
		}
	})
}
