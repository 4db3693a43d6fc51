package yield

import (
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestOnlyABusyTenantOfASharedNodeWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g Group
		var busy, quiet Turnstile
		require.False(t, g.due(&busy, 10*freePasses), "it is alone")
		require.False(t, g.due(&quiet, 1))
		require.False(t, g.due(&busy, freePasses))
		require.True(t, g.due(&busy, 1))
		require.False(t, g.due(&quiet, 1))

		<-time.After(period)
		require.False(t, g.due(&busy, freePasses), "each period has free passes")
		<-time.After(sharedFor)
		require.False(t, g.due(&busy, 10*freePasses), "it is alone again")
	})
}

func TestFewOfATenantsGoroutinesQueueForTheCPU(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const goroutines = 1000
		var turnstile Turnstile
		var queued atomic.Int64
		scheduled := make(chan struct{})
		for range goroutines {
			go turnstile.wait(func() {
				queued.Add(1)
				<-scheduled
			})
		}
		synctest.Wait()
		require.EqualValues(t, runtime.GOMAXPROCS(0), queued.Load())
		close(scheduled)
		synctest.Wait()
		require.EqualValues(t, goroutines, queued.Load())
	})
}
