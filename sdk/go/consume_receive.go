package flotilla

import (
	"context"
	"errors"
	"runtime"
	"time"

	"google.golang.org/protobuf/types/known/anypb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// receivedMax is the server's limit on messages per receive.
const receivedMax = 100

// A queueHint is what the last response has shown about a consumer's queue.
type queueHint struct {
	// drained makes the consumer wait first, because an empty receive costs a commit and a wait does not.
	drained     bool
	mayPrefetch bool
}

// receive receives messages until ctx is done or a fatal error occurs. It has one request in flight, so the handlers
// that finish meanwhile share the next one.
func (c *consumer) receive(ctx context.Context) error {
	loop := c.queue.client.newRetryLoop(false)
	defer loop.finish()
	for hint := (queueHint{}); ; {
		var err error
		waited := hint.drained
		if hint, err = c.receiveOnce(ctx, hint); ctx.Err() != nil {
			return nil // normal shutdown
		}
		if hint.drained && !waited { // keep the backoff, because it may be the wait that fails
			loop.worked.Store(true)
			c.queue.client.health.works(loop)
			continue
		}
		if err == nil {
			loop.succeeded()
			continue
		}
		after, again := loop.shouldRetry(err)
		if !again {
			return err
		}
		c.queue.client.backOff(ctx, after)
	}
}

// receiveOnce waits for capacity, and for a message if the queue is drained. It then starts the handlers of one receive. Canceling
// ctx does not cancel the receive, whose messages would otherwise stay invisible until they time out.
func (c *consumer) receiveOnce(ctx context.Context, hint queueHint) (queueHint, error) {
	ahead := hint.mayPrefetch && !hint.drained
	free, prefetch, err := c.awaitCapacity(ctx, ahead)
	if err == nil && hint.drained {
		var delivered bool
		if delivered, err = c.awaitMessages(ctx, hint, free); delivered {
			return hint, nil
		}
		if err == nil {
			free, prefetch, err = c.awaitCapacity(ctx, ahead)
		}
	}
	if err != nil {
		return queueHint{}, err
	}

	asked := time.Now()
	response, err := c.queue.receive(c.working, c.request(free, prefetch))
	if err != nil {
		return queueHint{}, err
	}
	c.mu.Lock()
	c.pace.received(time.Since(asked))
	c.mu.Unlock()
	c.accept(ctx, response, asked)
	// A busy queue refills during the round trip, so a short response counts only after a wait.
	received := len(response.GetMessages())
	drained := received == 0 && (free > 0 || response.GetMayPrefetch()) || hint.drained && received < free
	return queueHint{drained: drained, mayPrefetch: response.GetMayPrefetch()}, nil
}

func (c *consumer) request(limit, prefetch int) *flotillav1.ReceiveMessagesRequest {
	req := (&ReceiveOptions{Visibility: c.visibility()}).request(c.queue)
	req.Limit, req.Prefetch = uint32(limit), uint32(prefetch)
	return req
}

// awaitMessages blocks until a message may be available. If it can, it parks a receive at the server, which then delivers the next
// message in the commit of its send. That counts as prefetching, because this process may be gone by then.
func (c *consumer) awaitMessages(ctx context.Context, hint queueHint, free int) (delivered bool, _ error) {
	if !hint.mayPrefetch {
		return false, c.queue.awaitMessages(ctx)
	}
	req, response := c.request(0, free), &flotillav1.ReceiveMessagesResponse{}
	packed, err := anypb.New(req)
	if err != nil {
		return false, err
	}
	packed, err = c.queue.client.waits.park(ctx, c.queue.namespace, packed)
	switch {
	case errors.Is(err, errNoStream):
		return false, c.queue.awaitMessages(ctx)
	case err != nil:
		return false, err
	case packed != nil:
		if err := packed.UnmarshalTo(response); err != nil {
			return false, err
		}
		// An old message means that this process was frozen, or that the response was held up.
		if all := response.GetMessages(); len(all) == 0 || time.Since(all[0].GetSentAt().AsTime()) < c.visibility()/3 {
			c.accept(ctx, response, time.Now())
			return len(all) > 0, nil
		}
	default: // the receive may have been applied at any time
		if response, err = c.queue.receive(ctx, req); err != nil {
			return false, err
		}
	}
	// The messages are returned, because their visibility timeout may be over, or almost over.
	messages := c.queue.messages(response, time.Now(), c.visibility())
	c.mu.Lock()
	c.unsettled += len(messages)
	c.returnAll(ctx, messages)
	c.mu.Unlock()
	return false, c.queue.awaitMessages(ctx) // an ordinary wait handles whatever has made this one fail
}

// awaitCapacity returns how many messages to request for free handlers, and how many to prefetch. It yields while that frees more
// handlers, so that those that finish together share one receive.
func (c *consumer) awaitCapacity(ctx context.Context, ahead bool) (free, prefetch int, _ error) {
	for before := 0; ctx.Err() == nil; before = free + prefetch {
		switch free, prefetch = c.capacity(ahead); {
		case free+prefetch == 0:
			select {
			case <-ctx.Done():
			case <-c.freed:
			}
		case free == c.opts.Concurrency, free+prefetch == receivedMax, free+prefetch <= before:
			return free, prefetch, nil
		default:
			runtime.Gosched()
		}
	}
	return 0, 0, ctx.Err()
}

// capacity is like awaitCapacity, but does not wait. A receive overlaps with pending acks, so that the server can commit both in
// one log write.
func (c *consumer) capacity(mayPrefetch bool) (free, prefetch int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	ahead := 0
	if mayPrefetch && c.visibility() >= prefetchVisibilityMin {
		ahead = c.pace.ahead(c.opts.Concurrency)
	}
	most := c.opts.Concurrency + ahead
	total := max(0, min(most-c.running-len(c.prefetched), 2*most-c.unsettled, receivedMax))
	if free = min(total, c.opts.Concurrency-c.running); free == 0 && total < ahead/2 {
		return 0, 0 // one large receive costs less than several small ones
	}
	return free, total - free
}

// accept starts a handler for each message of a response, or keeps the message until one is free.
func (c *consumer) accept(ctx context.Context, response *flotillav1.ReceiveMessagesResponse, asked time.Time) {
	messages := c.queue.messages(response, asked, c.visibility())
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unsettled += len(messages)
	started := min(len(messages), c.opts.Concurrency-c.running)
	c.running += started
	for _, m := range messages[:started] {
		c.begin(ctx, m)
	}
	c.keepPrefetched(ctx, messages[started:])
}

// settled records that messages have been acked or nacked, or that the consumer has given up on that.
func (c *consumer) settled(messages int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unsettled -= messages
	c.signalFreed()
}

func (c *consumer) signalFreed() {
	select {
	case c.freed <- struct{}{}:
	default:
	}
}
