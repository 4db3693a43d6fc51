package watch_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/watch"
)

// An idle stream sends progress notifications, because proxies close connections after 30 s of silence. The interval is jittered
// so that streams do not all send at once.
func TestIdleStreamSendsProgressNotifications(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, watch.Config{})
		c := newClient(t, s, watch.StreamConfig{SilenceMax: watch.SilenceMax, Unasked: true})
		for range 3 {
			c.create(keySpec("a"))
		}
		c.next()
		s.put("b", "2")
		moments := make(map[time.Duration]bool)
		for range 20 {
			before := time.Now()
			told := c.next()
			require.Len(t, told, 1, "only one of the three watches gets a notification")
			require.Contains(t, told[0], "progress @2")
			silent := time.Since(before)
			require.GreaterOrEqual(t, silent, 10*time.Second)
			require.LessOrEqual(t, silent, 15*time.Second)
			moments[silent.Truncate(time.Second)] = true
		}
		require.Greater(t, len(moments), 1)

		// Delivering events also keeps the connection open, so the stream sends no progress notifications while events keep
		// arriving.
		for range 5 {
			time.Sleep(9 * time.Second) //nolint:forbidigo // this sleeps on synctest's fake clock
			s.put("a", "x")
			for told := 0; told < 3; {
				for _, line := range c.next() {
					require.NotContains(t, line, "progress")
					told++
				}
			}
		}
	})
}

// An idle stream keeps its connection open by sending a progress notification for one of its watches. A watch that starts at a
// future revision has no progress to report. The stream must therefore pick the one watch here that starts at the current
// revision.
func TestIdleStreamSendsProgressNotificationsDespiteFutureRevisionWatches(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, watch.Config{})
		c := newClient(t, s, watch.StreamConfig{SilenceMax: watch.SilenceMax, Unasked: true})
		later := keySpec("a")
		later.From = 1000
		for range 20 {
			c.create(later)
		}
		c.create(keySpec("a"))
		for created := 0; created < 21; {
			created += len(c.next())
		}
		before := time.Now()
		require.Equal(t, []string{"21: progress @1"}, c.next())
		require.LessOrEqual(t, time.Since(before), watch.SilenceMax)
	})
}

// etcd clients mistake unrequested progress notifications for events. Unless StreamConfig.Unasked is set, an idle stream must
// therefore send notifications only for watches that have requested them.
func TestIdleStreamSendsNoUnrequestedProgressNotifications(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, watch.Config{})
		c := newClient(t, s, watch.StreamConfig{SilenceMax: watch.SilenceMax})
		c.create(keySpec("a"))
		c.next()
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		answers, err := c.Next(ctx, nil)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Empty(t, answers)

		asks := keySpec("a")
		asks.Progress = true
		c.create(asks)
		require.Equal(t, []string{"2: created @1"}, c.next())
		require.Equal(t, []string{"2: progress @1"}, c.next())
	})
}
