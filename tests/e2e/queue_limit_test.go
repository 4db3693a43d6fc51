package e2e

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// TestAllWorkersOfAQueueShareItsInFlightLimit checks that the workers of two clients share one in-flight limit, and that each finished
// message frees a slot.
func TestAllWorkersOfAQueueShareItsInFlightLimit(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		const most, messages = 3, 60
		dev := process.Dev(t)
		set := dev.Home.Run(t, "queue", "set", "jobs", "--in-flight-max", "3", "--group-in-flight-max", "2", "--deliveries-per-second", "1000")
		require.Equal(t, done, set.Code, set.Stderr)
		wrong := dev.Home.Run(t, "queue", "set", "jobs", "--in-flight-max", "-1")
		require.Equal(t, usage, wrong.Code)
		require.Contains(t, wrong.Stderr, "in_flight_max: must be 1 to 1000000, or 0 for no limit")

		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var running, above atomic.Int64
		reached := make(chan struct{}) // closed when the in-flight limit is reached
		reach := sync.OnceFunc(func() { close(reached) })
		ended := make(chan error, 2)
		for range 2 {
			q := dev.Client(t).Namespace("default").Queue("jobs")
			go func() {
				ended <- q.Consume(ctx, func(ctx context.Context, _ *flotilla.Message) error {
					defer running.Add(-1)
					switch now := running.Add(1); {
					case now > most:
						above.Add(1)
					case now == most:
						reach()
					}
					select {
					case <-reached:
					case <-ctx.Done():
					}
					return nil
				}, nil)
			}()
		}
		q := dev.Client(t).Namespace("default").Queue("jobs")
		for i := range messages {
			_, err := q.Send(ctx, []byte("job"), &flotilla.SendOptions{Group: string(rune('a' + i%3))})
			require.NoError(t, err)
		}
		require.Eventually(t, func() bool {
			info, err := q.Info(ctx)
			return err == nil && info.Acked == messages
		}, 30*time.Second, 10*time.Millisecond)
		require.Zero(t, above.Load())
		cancel()
		require.NoError(t, <-ended)
		require.NoError(t, <-ended)
	})
}
