package flotilla

import (
	"context"
	"time"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

const (
	// prefetchHold is how long a prefetched message may wait for a handler before it is returned.
	prefetchHold = 100 * time.Millisecond
	// prefetchVisibilityMin is the shortest visibility timeout that leaves enough time after prefetchHold.
	prefetchVisibilityMin = 10 * prefetchHold
	// prefetchAfter is the number of handlers that must finish before prefetching starts, or starts again.
	prefetchAfter = 16
	// paceSamples is roughly the number of samples in a moving average.
	paceSamples = 8
)

// A handlerPace compares the average duration of a handler with that of a receive.
type handlerPace struct {
	roundTrip, handler time.Duration
	handled            int
}

func (p *handlerPace) received(took time.Duration) {
	if p.roundTrip == 0 {
		p.roundTrip = took
	}
	p.roundTrip += (min(took, time.Second) - p.roundTrip) / paceSamples
}

func (p *handlerPace) finished(took time.Duration) {
	p.handled++
	p.handler += (took - p.handler) / time.Duration(min(p.handled, paceSamples))
}

// ahead returns how many messages to prefetch: one round trip of work, if handlers finish faster than that.
func (p *handlerPace) ahead(concurrency int) int {
	if p.handled < prefetchAfter || p.handler >= min(p.roundTrip, prefetchHold/2) {
		return 0
	}
	return int(min(time.Duration(min(concurrency, receivedMax))*min(p.roundTrip, prefetchHold/2)/max(p.handler, 1), receivedMax))
}

type prefetchedMessage struct {
	*Message
	until time.Time
}

// keepPrefetched keeps messages until a handler is free. The caller holds mu.
func (c *consumer) keepPrefetched(ctx context.Context, messages []*Message) {
	if len(messages) == 0 {
		return
	}
	until := time.Now().Add(prefetchHold)
	for _, m := range messages {
		c.prefetched = append(c.prefetched, prefetchedMessage{m, until})
	}
	time.AfterFunc(prefetchHold, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.returnOverdue(ctx)
	})
}

// startNext passes the place of a finished handler to the oldest prefetched message, if there is one.
func (c *consumer) startNext(ctx context.Context, took time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pace.finished(took)
	if c.returnOverdue(ctx); len(c.prefetched) == 0 {
		c.running--
	} else {
		c.begin(ctx, c.prefetched[0].Message)
		c.prefetched[0].Message, c.prefetched = nil, c.prefetched[1:]
	}
	c.signalFreed()
}

// returnOverdue returns all prefetched messages if one has waited too long, or if the consumer is stopping. The caller holds mu.
func (c *consumer) returnOverdue(ctx context.Context) {
	if len(c.prefetched) > 0 && (ctx.Err() != nil || time.Until(c.prefetched[0].until) <= 0) {
		c.returnPrefetched(ctx)
	}
}

// returnPrefetched returns all prefetched messages, and stops prefetching for a while. The caller holds mu.
func (c *consumer) returnPrefetched(ctx context.Context) {
	messages := make([]*Message, len(c.prefetched))
	for i, m := range c.prefetched {
		messages[i] = m.Message
	}
	c.prefetched, c.pace.handled = nil, 0
	c.returnAll(ctx, messages)
}

// returnAll returns unsettled messages in the background, with one request and without counting an attempt.
func (c *consumer) returnAll(ctx context.Context, messages []*Message) {
	if len(messages) == 0 {
		return
	}
	q := c.queue
	req := &flotillav1.NackMessagesRequest{Namespace: q.namespace, RequestId: q.client.ids.next(), Queue: q.name, Untried: true}
	for _, m := range messages {
		req.Receipts = append(req.Receipts, m.Receipt)
	}
	c.handlers.Go(func() {
		defer c.settled(len(messages))
		c.settle(ctx, context.WithoutCancel(ctx), messages[0], func(ctx context.Context) error {
			return q.client.operate(ctx, q.namespace, req, &flotillav1.NackMessagesResponse{})
		})
	})
}
