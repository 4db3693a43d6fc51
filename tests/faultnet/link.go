package faultnet

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

// link carries bytes from one node to another, on any number of connections.
type link struct {
	carried atomic.Int64

	mu        sync.Mutex
	condition Condition
	changed   chan struct{} // closed when the condition changes
}

func newLink() *link { return &link{changed: make(chan struct{})} }

func (l *link) set(c Condition) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.condition == c {
		return
	}
	l.condition = c
	close(l.changed)
	l.changed = make(chan struct{})
}

func (l *link) state() (Condition, <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.condition, l.changed
}

// windowBytes returns how many bytes one connection may have in transit. It grows with the delay, as a TCP window does, so that
// a delay alone does not throttle the connection below 1 Gbit/s.
func (l *link) windowBytes() int {
	const undelayed, perMillisecond = 512 << 10, 128 << 10
	c, _ := l.state()
	return undelayed + int(c.Delay.Milliseconds())*perMillisecond
}

// pass waits until bytes sent at the given time are due to arrive. It returns false if the connection closes first.
func (l *link) pass(sent time.Time, size int, ended <-chan struct{}) bool {
	for {
		c, changed := l.state()
		if c.Cut {
			select {
			case <-changed:
				continue
			case <-ended:
				return false
			}
		}
		wait := time.Until(sent.Add(c.Delay))
		if c.Jitter > 0 {
			wait += rand.N(2*c.Jitter) - c.Jitter
		}
		for timeout := 200 * time.Millisecond; timeout < time.Second && rand.Float64() < c.Loss; timeout *= 2 {
			wait += timeout
		}
		if c.BytesPerSecond > 0 {
			// Chunks are sent sequentially, so add the transmission time to the remaining delay.
			wait = max(wait, 0) + time.Duration(size)*time.Second/time.Duration(c.BytesPerSecond)
		}
		if wait <= 0 {
			return true
		}
		timer := time.NewTimer(wait)
		select {
		case <-timer.C:
			if now, _ := l.state(); !now.Cut {
				return true
			}
		case <-changed: // reevaluate with the new condition
			timer.Stop()
		case <-ended:
			timer.Stop()
			return false
		}
	}
}
