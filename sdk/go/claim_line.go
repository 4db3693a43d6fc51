package flotilla

import "sync"

// inLine counts this client's waiters per lock. Wait queues are FIFO, so another caller would have to wait too,
// and its join can be deferred until the client's next request. That is usually the release that hands over the
// lock, so the two share one log entry. The zero value is ready to use.
type inLine struct {
	mu     sync.Mutex
	counts map[lineName]int
}

type lineName struct{ namespace, name string }

// has reports whether any caller is waiting for the lock.
func (l *inLine) has(name lineName) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.counts[name] > 0
}

// enter counts a waiter until the returned function is called.
func (l *inLine) enter(name lineName) (leave func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.counts == nil {
		l.counts = make(map[lineName]int)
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
