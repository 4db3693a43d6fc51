package meter

import (
	"sync"
	"sync/atomic"
	"time"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// counters holds a tenant's usage at this gateway that the ledger has not collected yet.
type counters struct {
	requests, readUnits, writeUnits, messages, bytesIn, bytesOut atomic.Uint64
	// dirty is set while the tenant is queued for the ledger's next collection.
	dirty   atomic.Bool
	watches watchTime
}

// watchTime accumulates the total time for which a tenant's watches are open.
type watchTime struct {
	mu    sync.Mutex
	open  int
	since time.Time     // when the sum field was last updated
	sum   time.Duration // the watch time that the ledger has not collected yet
}

// add changes the number of open watches by a positive or negative amount.
func (w *watchTime) add(watches int, now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.addUp(now)
	w.open += watches
}

func (w *watchTime) addUp(now time.Time) {
	if d := now.Sub(w.since); d > 0 {
		w.sum += time.Duration(w.open) * d
	}
	w.since = now
}

// take removes and returns the accumulated whole seconds.
func (w *watchTime) take(now time.Time) (seconds uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.addUp(now)
	seconds = uint64(w.sum / time.Second)
	w.sum %= time.Second
	return seconds
}

func (w *watchTime) count() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.open
}

// take returns the usage, and resets the counters.
func (c *counters) take(now time.Time) *flotillav1.Usage {
	// Clear the flag first, so that concurrent usage queues the tenant again.
	c.dirty.Store(false)
	return &flotillav1.Usage{
		Requests: c.requests.Swap(0), ReadUnits: c.readUnits.Swap(0), WriteUnits: c.writeUnits.Swap(0),
		BytesIn: c.bytesIn.Swap(0), BytesOut: c.bytesOut.Swap(0), WatchSeconds: c.watches.take(now), Messages: c.messages.Swap(0),
	}
}

// isEmpty reports whether nothing was used.
func isEmpty(u *flotillav1.Usage) bool {
	return u.GetRequests() == 0 && u.GetReadUnits() == 0 && u.GetWriteUnits() == 0 &&
		u.GetBytesIn() == 0 && u.GetBytesOut() == 0 && u.GetWatchSeconds() == 0 && u.GetMessages() == 0
}

// countRequest adds admitted requests and their size to the tenant's usage counters.
func (t *Tenant) countRequest(requests, bytes int) {
	t.used.requests.Add(uint64(requests))
	t.used.bytesIn.Add(uint64(bytes))
	t.note()
}

// countCost adds the cost of a response to the tenant's usage counters.
func (t *Tenant) countCost(cost Cost) {
	if cost == (Cost{}) {
		return
	}
	t.used.readUnits.Add(cost.ReadUnits)
	t.used.writeUnits.Add(cost.WriteUnits)
	t.used.messages.Add(cost.Messages)
	t.used.bytesOut.Add(uint64(cost.Bytes))
	t.note()
}

// note queues the tenant for the ledger's next collection.
func (t *Tenant) note() {
	if t.meter.ledger.kept == nil {
		return
	}
	if !t.used.dirty.Load() && t.used.dirty.CompareAndSwap(false, true) {
		t.meter.ledger.note(t)
	}
}

// Watches changes the tenant's number of open watches by the given amount. The amount is positive when watches are opened, and
// negative when they end.
func (t *Tenant) Watches(more int) {
	if t == nil || more == 0 {
		return
	}
	t.used.watches.add(more, t.meter.cfg.Now())
	if t.meter.ledger.kept != nil {
		t.meter.ledger.watch(t)
	}
	t.note()
}
