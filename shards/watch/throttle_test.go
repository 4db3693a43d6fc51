package watch_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/watch"
)

// randomThrottle throttles a random half of the responses. Its Wait method returns immediately.
type randomThrottle struct{ random *rand.Rand }

func (r randomThrottle) Try(int) bool                  { return r.random.IntN(2) == 0 }
func (randomThrottle) Wait(context.Context, int) error { return nil }

// sizeThrottle blocks responses of more than five bytes until its channel, named "open", is closed.
type sizeThrottle struct {
	open    chan struct{}
	charged atomic.Int64
}

func (s *sizeThrottle) Try(bytes int) bool {
	if bytes > 5 {
		return false
	}
	s.charged.Add(int64(bytes))
	return true
}

func (s *sizeThrottle) Wait(ctx context.Context, bytes int) error {
	select {
	case <-s.open:
		s.charged.Add(int64(bytes))
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func TestThrottledWatchDelaysNoOtherWatch(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		spec        watch.Spec
		value, want string
		bytes       int
	}{
		"live":           {value: "large", want: "1: a=large/3", bytes: 6},
		"history":        {spec: watch.Spec{From: 2}, value: "v", want: "1: a=large/2 a=v/3", bytes: 8},
		"previous value": {spec: watch.Spec{PrevKV: true}, value: "v", want: "1: a=v/3(was large/2)", bytes: 8},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s := newShard(t, watch.Config{})
				throttle := &sizeThrottle{open: make(chan struct{})}
				stream := newClient(t, s, watch.StreamConfig{Throttle: throttle})
				s.put("a", "large")
				c.spec.Start, c.spec.End = []byte("a"), []byte("b")
				stream.create(c.spec)
				stream.create(keySpec("b"))
				require.Len(t, stream.next(), 2)

				s.put("a", c.value)
				s.put("b", "v")
				synctest.Wait()
				require.Equal(t, []string{"2: b=v/4 @4"}, stream.next())
				stream.nothing()

				close(throttle.open)
				require.Contains(t, stream.next()[0], c.want)
				require.EqualValues(t, c.bytes+2, throttle.charged.Load(), "each byte is charged once")
			})
		})
	}
}

// debtThrottle makes every response wait, and blocks forever when it is charged for more than 64 KiB at once.
type debtThrottle struct{}

func (debtThrottle) Try(int) bool { return false }

func (debtThrottle) Wait(ctx context.Context, bytes int) error {
	if bytes > 64<<10 {
		<-ctx.Done()
	}
	return ctx.Err()
}

func TestBacklogOfSmallEventsIsNotBlockedByAThrottledLargeEvent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, watch.Config{})
		stream := newClient(t, s, watch.StreamConfig{Throttle: debtThrottle{}})
		stream.create(keySpec("large"))
		stream.create(prefixSpec("small"))
		s.put("large", strings.Repeat("v", 100<<10))
		synctest.Wait()
		require.Len(t, stream.next(), 2)
		for i := range 100 {
			s.put(fmt.Sprint("small", i), strings.Repeat("v", 6<<10))
		}
		synctest.Wait()
		for events := 0; events < 100; {
			answers, err := stream.Next(t.Context(), nil)
			require.NoError(t, err)
			for _, a := range answers {
				require.EqualValues(t, 2, a.WatchID)
				events += len(a.Events)
			}
		}
	})
}

func TestThrottledWatchSendsProgressNotificationsAndCanBeCanceled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, watch.Config{})
		stream := newClient(t, s, watch.StreamConfig{Throttle: &sizeThrottle{}, SilenceMax: watch.SilenceMax, Unasked: true})
		stream.create(keySpec("a"))
		require.Equal(t, []string{"1: created @1"}, stream.next())
		s.put("a", "large")
		require.Equal(t, []string{"1: progress @1"}, stream.next())
		stream.Cancel(1)
		require.Equal(t, []string{"1: canceled resume=2 @1"}, stream.next())
	})
}
