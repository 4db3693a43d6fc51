package meter

import (
	"sync"
	"time"
)

const (
	// idleAfter is how long a connection must be idle before it may be closed to make room for a new one. Without this delay, the
	// active clients of a tenant at its connection limit would keep evicting each other between calls.
	idleAfter = 2 * time.Second
	// searchEvery is how long longestIdle stops scanning a tenant's connections after a scan has found no idle connection.
	// Without this pause, every request that is rejected at the connection limit would cause a scan.
	searchEvery = 100 * time.Millisecond
)

var processStart = time.Now() //nolint:gochecknoglobals // the zero point of uptime

// uptime returns the time since the process started. Unlike a time.Time, this monotonic value can be stored in an atomic integer.
func uptime() time.Duration { return time.Since(processStart) }

// A connectionSet holds the connections of one tenant. The zero value is empty.
type connectionSet struct {
	mu sync.Mutex
	// open maps each connection to whether a visitor opened it.
	open map[*Connection]bool
	// nextSearch is the earliest process uptime at which longestIdle scans the set again. Visitors have their own, because
	// their scans skip some connections.
	nextSearch, nextVisitorSearch time.Duration
}

// add adds a connection to the set. If the set is at the limit, it first closes idle connections, and returns false if too few
// are idle. A limit of 0 means no limit. A visitor can displace only other visitors.
func (s *connectionSet) add(c *Connection, limit int, visitor bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for limit > 0 && len(s.open) >= limit {
		idle := s.longestIdle(visitor)
		if idle == nil {
			return false
		}
		delete(s.open, idle)
		_ = idle.socket.Close() // the server's next read fails, and the server then cleans up
	}
	if s.open == nil {
		s.open = make(map[*Connection]bool)
	}
	s.open[c] = visitor
	return true
}

// longestIdle returns the connection that has been idle the longest, or nil if no connection is idle. The caller must hold mu.
func (s *connectionSet) longestIdle(visitorsOnly bool) (longest *Connection) {
	now, next := uptime(), &s.nextSearch
	if visitorsOnly {
		next = &s.nextVisitorSearch
	}
	if now < *next {
		return nil
	}
	since := now - idleAfter
	for c, visitor := range s.open {
		if c.socket == nil || c.calls.Load() > 0 || visitorsOnly && !visitor {
			continue
		}
		if last := time.Duration(c.lastCall.Load()); last <= since {
			longest, since = c, last
		}
	}
	if longest == nil {
		*next = now + searchEvery
	}
	return longest
}

func (s *connectionSet) remove(c *Connection) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if delete(s.open, c); len(s.open) == 0 {
		s.open = nil
	}
}

func (s *connectionSet) count() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.open)
}
