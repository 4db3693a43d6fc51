// Package cork keeps a few items together on their way through queues, much like TCP_CORK. An idle consumer otherwise wakes for
// the first item, and the others need a second log entry or a second write to the network.
//
// A cork only postpones wake-ups. A consumer that is already running takes what it finds, so nothing can starve it.
package cork

import "slices"

// itemsMax is the largest group that gets a cork. With more items, it is faster to let the consumer start early.
const itemsMax = 16

// A Queue has a consumer that may be asleep.
type Queue interface {
	// Uncork wakes the consumer, if it has anything to do.
	Uncork()
}

// A Cork collects the queues to wake once a group of items has been added. Only one goroutine uses it.
type Cork struct{ queues []Queue }

// For returns a cork for the given number of items, or nil if they need none. The caller must call Release without blocking first.
func For(items int) *Cork {
	if items < 2 || items > itemsMax {
		return nil
	}
	return new(Cork)
}

// Add makes Release uncork a queue. It returns false if the queue was already added.
func (c *Cork) Add(q Queue) bool {
	if slices.Contains(c.queues, q) {
		return false
	}
	c.queues = append(c.queues, q)
	return true
}

// Release uncorks the queues. It does nothing if c is nil.
func (c *Cork) Release() {
	if c == nil {
		return
	}
	for _, q := range c.queues {
		q.Uncork()
	}
}
