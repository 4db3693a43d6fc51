package chaos

import (
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// When one large update fans out to many watchers, delivery is throttled to the tenant's byte rate limit. Meanwhile, small writes, range
// reads and events are not delayed. The second node has no replicas, so it tests forwarded watches.
func TestLargeWatchFanOutDoesNotDelayOtherTraffic(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		if !fakeclock.Active() {
			t.Skip("it measures durations, which depend on the load with a real clock")
		}
		const watchers, valueBytes, seconds = 100, 100_000, 9 // 10 MB at 1 MB/s takes 9 s after the 1 MB burst
		c := process.NewCluster(t, 1)
		c.Add(t, "--roles", "gateway")
		setLimits(t, c, "bytes_per_second=1000000", "bytes_burst=1000000", "requests_per_second=5000")
		waitLimited(t, c, 5000)

		for node, name := range []string{"local", "forwarded"} {
			url := c.APIURLs(node)[0]
			direct := flotillav1connect.NewKVServiceClient(http2Client(), url, connect.WithInterceptors(process.Bearer(c.Info.APIKey)))
			put := func(key string, bytes int) uint64 {
				response, err := direct.Put(t.Context(), &flotillav1.PutRequest{Key: []byte(name + key), Value: make([]byte, bytes)})
				require.NoError(t, err)
				return response.GetRevision()
			}
			client, err := flotilla.New(flotilla.Config{URLs: []string{url}, APIKey: c.Info.APIKey, DialContext: process.Dial})
			require.NoError(t, err)
			t.Cleanup(func() { _ = client.Close() })
			from := put("/start", 1)
			count := func(prefix string, events *atomic.Int64) {
				for _, err := range client.Namespace(c.Info.Namespace).KV.Watch(t.Context(), flotilla.Prefix(name+prefix), &flotilla.WatchOptions{From: from}) {
					if err == nil {
						events.Add(1)
					}
				}
			}
			var large, small atomic.Int64
			go count("/small", &small)
			for range watchers {
				go count("/large", &large)
			}
			<-time.After(2 * time.Second) // refills the burst

			began := time.Now()
			put("/large", valueBytes)
			for puts := int64(1); large.Load() < watchers; puts++ {
				put("/small", 100)
				listed, err := direct.Range(t.Context(), &flotillav1.RangeRequest{Keys: &flotillav1.KeyRange{Prefix: []byte(name + "/s")}})
				require.NoError(t, err)
				require.Len(t, listed.GetKvs(), 2)
				<-time.After(100 * time.Millisecond)
				require.Equal(t, puts, small.Load(), name)
				require.Less(t, time.Since(began), 2*seconds*time.Second, name)
			}
			require.InDelta(t, seconds, time.Since(began).Seconds(), 1, name)

			// With the byte allowance used up, a large range read must still return its complete result instead of failing.
			for range 5 {
				listed, err := direct.Range(t.Context(), &flotillav1.RangeRequest{Keys: &flotillav1.KeyRange{Prefix: []byte(name)}})
				require.NoError(t, err)
				require.Len(t, listed.GetKvs(), 3)
			}
		}
	})
}
