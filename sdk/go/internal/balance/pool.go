package balance

import (
	"slices"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/sdk/go/internal/pacing"
)

// The time for which an instance is ejected doubles with each consecutive ejection.
const (
	ejectionFirst = 5 * time.Second
	ejectionMax   = 5 * time.Minute
)

// An Outcome is how a call to an instance ended.
type Outcome int

const (
	// Responded means that the instance sent a response, even if that was an error.
	Responded Outcome = iota
	// Canceled means that the caller gave up, which says nothing about the instance.
	Canceled
	// Failed means that the call timed out or lost its connection.
	Failed
	// Unreachable means that no connection could be made.
	Unreachable
)

// A Member is an instance in a pool.
type Member[T any] struct {
	Target
	// Address identifies the instance across updates.
	Address string
	// Value is what the caller needs to reach the instance.
	Value T

	history *history
}

// history is what a pool has learned about an address.
type history struct {
	open         int
	ejections    int
	ejectedUntil time.Time
	// confirmed is true if the instance has responded since it became doubtful.
	confirmed bool
}

// A Pool balances the calls to one service. It prefers instances with fewer open calls, and ejects those that fail. The zero value
// is an empty pool. It is safe for concurrent use.
type Pool[T any] struct {
	mu      sync.Mutex
	members []Member[T]
}

// Update replaces the members, and keeps the slice. Those that stay keep their open calls and their ejections.
func (p *Pool[T]) Update(members []Member[T]) {
	p.mu.Lock()
	defer p.mu.Unlock()
	known := make(map[string]*history, len(p.members))
	for i := range p.members {
		known[p.members[i].Address] = p.members[i].history
	}
	for i := range members {
		m := &members[i]
		if known[m.Address] == nil {
			known[m.Address] = &history{}
		}
		m.history = known[m.Address]
		m.history.confirmed = m.history.confirmed && m.Doubtful
	}
	p.members = members
}

// Pick starts a call on a member whose address is not in tried, or returns nil if there is none. It returns an ejected member only
// if all are ejected. The caller must report the call's outcome to Done.
func (p *Pool[T]) Pick(zone string, tried []string) *Member[T] {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	for _, skipEjected := range []bool{true, false} {
		first, second := Choose(len(p.members), func(i int) Target {
			m := &p.members[i]
			if skipEjected && now.Before(m.history.ejectedUntil) || slices.Contains(tried, m.Address) {
				return Target{}
			}
			return Target{Zone: m.Zone, Weight: m.Weight, Doubtful: m.Doubtful && !m.history.confirmed}
		}, zone)
		if first < 0 {
			continue
		}
		m := &p.members[first]
		if other := &p.members[second]; other.history.open*m.Weight < m.history.open*other.Weight {
			m = other
		}
		m.history.open++
		return m
	}
	return nil
}

// HasOther reports whether Pick would find a member whose address is not in tried.
func (p *Pool[T]) HasOther(tried []string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.ContainsFunc(p.members, func(m Member[T]) bool { return m.Weight > 0 && !slices.Contains(tried, m.Address) })
}

// Done ends a call that Pick has started.
func (p *Pool[T]) Done(m *Member[T], outcome Outcome) {
	p.mu.Lock()
	defer p.mu.Unlock()
	h, now := m.history, time.Now()
	h.open--
	switch {
	case outcome == Responded:
		h.ejections, h.ejectedUntil, h.confirmed = 0, time.Time{}, m.Doubtful
	case outcome == Canceled, now.Before(h.ejectedUntil): // calls that fail together count once
	case outcome == Unreachable || p.mayEject(now):
		h.ejectedUntil = now.Add(pacing.Backoff{First: ejectionFirst, Max: ejectionMax}.Delay(h.ejections))
		h.ejections++
		h.confirmed = false
	}
}

// mayEject reports whether at least half of the usable members would remain. If more of them time out, the requests or the load are
// the likely cause, and an ejection would only overload the rest.
func (p *Pool[T]) mayEject(now time.Time) bool {
	usable, ejected := 0, 1
	for i := range p.members {
		if m := &p.members[i]; m.Weight > 0 {
			if usable++; now.Before(m.history.ejectedUntil) {
				ejected++
			}
		}
	}
	return 2*ejected <= usable
}
