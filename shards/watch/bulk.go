package watch

import (
	"context"
	"sync"
	"time"
)

// Encoding many small events uses far more CPU time than the byte rate accounts for. One commit can give thousands of streams such work at
// once, and each goroutine of another tenant's request would then queue behind all of them. While several tenants use the node, a
// tenant's streams therefore need a slot for each large group of events.
const (
	// bulkEventsMin is the number of events from which the responses of one call to Next need a slot.
	bulkEventsMin = 512
	// bulkHoldMax is the time after which a slot is released anyway, because the stream may be waiting for its client.
	bulkHoldMax = 10 * time.Millisecond
)

// Pace gives each tenant the given number of slots whenever shared returns true. Call it before the first watch is created.
func (a *Accounts) Pace(slots int, shared func() bool) { a.bulkSlots, a.shared = slots, shared }

// awaitBulkSlot waits for a slot if the responses need one. The slot is held until the next call to Next.
func (s *Stream) awaitBulkSlot(ctx context.Context, responses []Answer) {
	events := 0
	for i := range responses {
		events += len(responses[i].Events)
	}
	if events < bulkEventsMin {
		return
	}
	s.mu.Lock()
	accounts, own := s.accounts, s.account
	s.mu.Unlock()
	if own == nil || accounts.shared == nil || !accounts.shared() {
		return
	}
	select {
	case own.bulk <- struct{}{}:
		s.releaseBulkSlot = sync.OnceFunc(func() { <-own.bulk })
		time.AfterFunc(bulkHoldMax, s.releaseBulkSlot)
	case <-ctx.Done():
	}
}
