package store

import (
	"sync"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
)

// A semaphore limits the concurrency of an operation that uses a lot of memory.
type semaphore chan struct{}

// restoresMax limits concurrent restores. Each uses about 15 MiB, mostly in the Raft library.
const restoresMax = 4

// take waits for a slot, and returns a function that releases it. It returns ErrStopped if stop is closed.
func (t semaphore) take(stop <-chan struct{}) (free func(), err error) {
	select {
	case <-stop:
		return nil, ErrStopped
	default: // check stop first, because select picks randomly among ready cases
	}
	select {
	case t <- struct{}{}:
		return func() { <-t }, nil
	case <-stop:
		return nil, ErrStopped
	}
}

// A throttle limits the combined write rate of all of its users.
type throttle struct {
	bytesPerSecond int64 // 0 means no limit

	mu     sync.Mutex // guards the fields below
	bucket pacing.Bucket
}

// wait blocks until the rate limit allows another write, which depends only on the sizes of the earlier writes. It then counts
// the n bytes of this write, which delays the next one. It returns ErrStopped if the stop channel is closed.
func (t *throttle) wait(n int, stop <-chan struct{}) error {
	if !pacing.SleepOrStop(stop, t.reserve(n)) {
		return ErrStopped
	}
	return nil
}

func (t *throttle) reserve(n int) time.Duration {
	if t.bytesPerSecond == 0 {
		return 0
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.bucket.Spend(time.Duration(float64(n)/float64(t.bytesPerSecond)*float64(time.Second)), time.Now())
}
