package watching

import (
	"sync"
	"sync/atomic"

	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/shards/watch"
)

// counted meters a stream's watches, which share one tenant.
type counted struct {
	operation atomic.Pointer[meter.Operation]
	delivered func(meter.Cost) // may be nil

	mu   sync.Mutex
	open int // watches, as they are counted
}

// begin counts for the tenant of the request that creates a watch.
func (c *counted) begin(operation meter.Operation) {
	if operation.Tenant() != nil && c.operation.Load() == nil {
		c.operation.Store(&operation)
	}
}

// record bills responses. The node that read the events has applied the byte rate.
func (c *counted) record(answers []watch.Answer) {
	operation := c.operation.Load()
	if operation == nil {
		return
	}
	var cost meter.Cost
	for i := range answers {
		for _, e := range answers[i].Events {
			cost.Add(meter.EventCost(e.Bytes(answers[i].PrevKV)))
		}
	}
	if cost != (meter.Cost{}) {
		operation.Delivered(cost)
		if c.delivered != nil {
			c.delivered(cost)
		}
	}
}

// watches counts how many watches are open by now.
func (c *counted) watches(now func() int) {
	operation := c.operation.Load()
	if operation == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	open := now()
	operation.Tenant().Watches(open - c.open)
	c.open = open
}
