package host

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/tenancy"
)

// timeScans runs concurrent scans, and returns the elapsed fake time. Each scan calls the pacer's check function the given number of
// times, and simulates a millisecond of work after each call.
func timeScans(p *scanPacer, scans, checks int) time.Duration {
	began := time.Now()
	var running sync.WaitGroup
	for range scans {
		running.Go(func() {
			_, _ = p.run(func() error { return nil }, func(check func() error) (proto.Message, error) {
				for i := 0; i < checks && check() == nil; i++ {
					<-time.After(time.Millisecond)
				}
				return nil, nil
			})
		})
	}
	running.Wait()
	return time.Since(began)
}

func sharedPacer() *scanPacer {
	p := newScanPacer(1)
	p.observe("a")
	p.observe("b")
	return p
}

func TestScansAreThrottledOnlyWhileSeveralTenantsUseTheNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newScanPacer(1)
		for _, tenant := range []tenancy.TenantID{"a", tenancy.SystemTenant, "a"} {
			p.observe(tenant)
		}
		require.Equal(t, 10*time.Millisecond, timeScans(p, 4, 10), "one tenant's scans run in parallel")
		p.observe("b")
		require.Equal(t, 40*time.Millisecond, timeScans(p, 4, 10), "the scans share one CPU")
		<-time.After(sharedFor)
		require.Equal(t, 10*time.Millisecond, timeScans(p, 4, 10))
	})
}

func TestScansDoNotStarve(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := sharedPacer()
		p.yield = func() { <-time.After(10 * time.Millisecond) }
		require.InDelta(t, 2, timeScans(p, 1, 1000).Seconds(), 0.1, "a busy thread gets half of the time")
		<-p.slots
		require.Equal(t, cpuWaitMax+time.Millisecond, timeScans(p, 1, 1), "the slot's holder is blocked")
	})
}

func TestFailedScanReleasesItsCPUSlot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := sharedPacer()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		require.PanicsWithValue(t, "in a read", func() {
			_, _ = p.run(ctx.Err, func(check func() error) (proto.Message, error) {
				require.NoError(t, check())
				require.Empty(t, p.slots)
				panic("in a read")
			})
		})
		require.Len(t, p.slots, 1)
		_, err := p.run(ctx.Err, func(check func() error) (proto.Message, error) {
			require.NoError(t, check())
			cancel()
			return nil, check()
		})
		require.ErrorIs(t, err, context.Canceled)
		require.Len(t, p.slots, 1)
	})
}
