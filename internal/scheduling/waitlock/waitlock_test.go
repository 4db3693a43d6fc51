package waitlock

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestFakeClockAdvancesWhileGoroutinesWaitForMutex(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var m Mutex
		var holders sync.WaitGroup
		began := time.Now()
		for range 3 {
			holders.Go(func() {
				m.Lock()
				defer m.Unlock()
				<-time.After(time.Minute)
			})
		}
		holders.Wait()
		require.Equal(t, 3*time.Minute, time.Since(began), "one holder at a time")
	})
}
