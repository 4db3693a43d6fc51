package store

import (
	"sync"
	"time"
)

// A turn at one of the things of which a node does few at a time, because each takes
// memory: the others wait.
type semaphore chan struct{}

// Each takes some 15 MiB, of which the consensus library has most.
const restoresMax = 4

// take waits for a turn, which free gives back. It returns ErrStopped when stop is
// closed.
func (t semaphore) take(stop <-chan struct{}) (free func(), err error) {
	select {
	case <-stop:
		return nil, ErrStopped
	default: // it is not left to chance if both are ready
	}
	select {
	case t <- struct{}{}:
		return func() { <-t }, nil
	case <-stop:
		return nil, ErrStopped
	}
}

// throttle spaces out writes so that they keep to a rate, all users together.
type throttle struct {
	bytesPerSecond int64 // 0 is no bound

	mu   sync.Mutex // guards the fields below
	next time.Time  // when the bytes admitted so far are paid for
}

// wait admits n bytes once those before are paid for. It returns ErrStopped
// when stop is closed.
func (t *throttle) wait(n int, stop <-chan struct{}) error {
	delay := t.reserve(n)
	if delay <= 0 {
		select {
		case <-stop:
			return ErrStopped
		default:
			return nil
		}
	}
	timer := time.NewTimer(delay)
	defer timer.Stop()
	select {
	case <-stop:
		return ErrStopped
	case <-timer.C:
		return nil
	}
}

func (t *throttle) reserve(n int) time.Duration {
	if t.bytesPerSecond == 0 {
		return 0
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	if t.next.Before(now) {
		t.next = now
	}
	delay := t.next.Sub(now)
	t.next = t.next.Add(time.Duration(float64(n) / float64(t.bytesPerSecond) * float64(time.Second)))
	return delay
}
