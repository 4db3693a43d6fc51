package scrub

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
)

var errDamaged = errors.New("damaged")

// files is a fake scrub target with 1,000 blocks. If damaged is set, the scrub fails at the first block.
type files struct {
	bytes   int64
	damaged atomic.Bool
	passes  atomic.Int64
}

func (f *files) ScrubBytes() int64 { return f.bytes }

func (f *files) Scrub(_ context.Context, pace func(int) error) error {
	if f.passes.Add(1); f.damaged.Load() {
		return errDamaged
	}
	for range 1000 {
		if err := pace(int(f.bytes / 1000)); err != nil {
			return err
		}
	}
	return nil
}

func start(t *testing.T, f *files) *Scrubber {
	t.Helper()
	s := New(f, 24*time.Hour, prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	go func() { _ = s.Run(t.Context()) }()
	return s
}

func finish(t *testing.T, s *Scrubber, pass uint64) Progress {
	t.Helper()
	p := Progress{Pass: pass}
	for !p.Done {
		p = s.Check(t.Context(), p.Pass)
	}
	return p
}

func TestScheduledScrubbingIsRateLimited(t *testing.T) {
	t.Parallel()
	for bytes, takes := range map[int64]time.Duration{1000 << 20: 1000 * time.Second, 1000 << 30: 12 * time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			f := &files{bytes: bytes}
			s := start(t, f)
			for day := range 3 {
				want := time.Now().Add(firstDelay + takes)
				<-time.After(24 * time.Hour)
				require.WithinDuration(t, want, s.LastSuccess(), time.Second)
				require.EqualValues(t, day+1, f.passes.Load())
			}
		})
	}
}

func TestOnDemandCheckStartsANewScrubPass(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := &files{bytes: 1000 << 20}
		s := start(t, f)
		<-time.After(firstDelay + time.Minute)
		began := time.Now()
		first := finish(t, s, 0)
		require.Equal(t, Progress{Pass: first.Pass, ReadBytes: f.bytes, TotalBytes: f.bytes, Done: true}, first)
		require.Less(t, time.Since(began), 6*time.Second, "it does not wait for the scheduled pass")
		require.Equal(t, first, s.Check(t.Context(), first.Pass))

		running := s.Check(t.Context(), 0)
		require.InDelta(t, fastRate*checkWait.Seconds(), running.ReadBytes, 2<<20)
		f.damaged.Store(true)
		require.ErrorIs(t, finish(t, s, 0).Err, errDamaged, "a pass that began earlier proves nothing")
		require.ErrorIs(t, finish(t, start(t, f), first.Pass).Err, errDamaged, "a pass from before a restart is not reused")

		f.damaged.Store(false)
		failed := time.Now()
		<-time.After(time.Hour)
		require.True(t, s.LastSuccess().After(failed), "a failed pass is repeated early")
	})
}

func TestScrubbingOfRowsPausesBetweenBatches(t *testing.T) {
	t.Parallel()
	for interval, takes := range map[time.Duration]time.Duration{24 * time.Hour: 1000 * slicePause, time.Hour: 30 * time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			s := NewForRows(&files{bytes: 100 << 20}, interval, prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
			go func() { _ = s.Run(t.Context()) }()
			want := time.Now().Add(firstDelay + takes)
			<-time.After(interval + firstDelay + time.Second)
			require.WithinDuration(t, want, s.LastSuccess(), time.Second)
			requested := s.Check(t.Context(), 0)
			require.True(t, requested.Done, "it interrupts the pause of the second pass")
			require.True(t, s.Owns(requested.Pass))
			require.False(t, s.Owns(0))
		})
	}
}
