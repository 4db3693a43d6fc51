package flotilla

import "sync"

// waiterCounts counts this client's waiters per lock. Wait queues are FIFO, so another caller would have to wait too,
// and its join can be deferred until the client's next request. That is usually the release that hands over the
// lock, so the two share one log entry. The zero value is ready to use.
type waiterCounts struct {
	mu     sync.Mutex
	counts map[lockName]int
}

type lockName struct{ namespace, name string }

// has reports whether any caller is waiting for the lock.
func (l *waiterCounts) has(name lockName) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.counts[name] > 0
}

// enter counts a waiter until the returned function is called.
func (l *waiterCounts) enter(name lockName) (leave func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.counts == nil {
		l.counts = make(map[lockName]int)
	}
	l.counts[name]++
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.counts[name]--; l.counts[name] == 0 {
			delete(l.counts, name)
		}
	}
}
