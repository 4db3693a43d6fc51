package flotilla

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"
)

// ConsumeOptions says how to consume a queue.
type ConsumeOptions struct {
	// Concurrency is how many messages are dealt with at the same time. Default 10. The next message
	// may come before the acknowledgement of the one before it has arrived.
	Concurrency int
	// Visibility is after how long others have the messages of a consumer that is gone. It renews
	// them by itself, however long they take. A handler that is cut off from the server goes on
	// for so long. Default 30 s, and for a handler that is cut off what the queue says, if that is
	// longer.
	Visibility time.Duration
	// Backoff is how long a message waits that failed, by its deliveries so far. Default about a
	// second, twice as long each time, up to 5 min: those that failed together come back apart.
	Backoff func(deliveries int) time.Duration
	// Grace is how long handlers may go on once the context has ended, before theirs end too.
	// Default 30 s. While the server is away Consume goes on for the Visibility and 10 s after that, to tell it what they did.
	Grace time.Duration
	// OnError is told why a message was given back, or could not be acknowledged. Default nobody.
	OnError func(*Message, error)
}

func (o *ConsumeOptions) withDefaults() ConsumeOptions {
	c := ConsumeOptions{}
	if o != nil {
		c = *o
	}
	c.Concurrency = cmp.Or(max(0, c.Concurrency), 10)
	c.Grace = cmp.Or(c.Grace, 30*time.Second)
	if c.Backoff == nil {
		c.Backoff = backoffOfWork
	}
	if c.OnError == nil {
		c.OnError = func(*Message, error) {}
	}
	return c
}

// backoffOfWork is about how long work rests that has failed for the nth time.
func backoffOfWork(n int) time.Duration {
	pause := min(time.Second<<min(max(n-1, 0), 10), 5*time.Minute)
	return pause*3/4 + jitter(pause/2)
}

// Permanent marks an error of a handler as one that no further attempt mends: the message is a dead letter at once, and says why.
// See NackOptions.DeadLetter. Mark errors once all nodes of the cluster run this version: older ones have the message come again.
func Permanent(err error) error {
	if err == nil {
		return nil
	}
	return &permanentError{err}
}

type permanentError struct{ error }

func (e *permanentError) Unwrap() error { return e.error }

// PanicError is what a handler has panicked with.
type PanicError struct {
	// Value is what it panicked with, and Stack where.
	Value any
	Stack []byte
}

func (e *PanicError) Error() string { return fmt.Sprintf("the handler panicked: %v", e.Value) }

// Consume has a function deal with the queue's messages until the context ends, and returns once
// it has ended for all that it was given.
//
//	err := ns.Queue("mails").Consume(ctx, func(ctx context.Context, m *flotilla.Message) error {
//		return mailer.Send(ctx, m.Body)
//	}, nil)
//
// A message is acknowledged if the function returns nil, unless it has settled it itself. If it returns an error, or panics, the
// message comes again after a while, and may be a dead letter in the end: see QueueSettings and Permanent. The
// server is told either over any outage, until it answers: for nine minutes, or as long as the queue gives a message, if that is longer.
//
// The function's context ends when the message is lost. While the server cannot be reached it goes
// on for as long as the queue gives a message, although others may have it after 30 s: what was done
// by then need not be done again if they do not.
//
// When the context ends nothing more is received, and messages that nobody has begun with go back
// at once. It returns an error only if a mistake keeps it from getting messages from the start, such
// as ErrPermissionDenied, or it can never get any again, as with a credential that has been unknown
// for minutes. Outages are waited for, and refusals that pass, as while the tenant is suspended.
func (q *Queue) Consume(ctx context.Context, handler func(context.Context, *Message) error, opts *ConsumeOptions) error {
	c := &consumer{queue: q, handler: handler, opts: opts.withDefaults(), held: make(map[*Message]*handling)}
	c.slots, c.settling = make(chan struct{}, c.opts.Concurrency), make(chan struct{}, c.opts.Concurrency)
	working, stop := context.WithCancelCause(context.WithoutCancel(ctx))
	defer stop(nil)
	c.working = working
	var renewing sync.WaitGroup
	renewing.Go(c.renew)
	err := c.receiveAll(ctx)
	grace := time.AfterFunc(c.opts.Grace, func() { stop(errGraceOver) })
	defer grace.Stop()
	c.handlers.Wait()
	stop(nil)
	renewing.Wait()
	c.background.Wait()
	return err
}

var (
	errGraceOver   = errors.New("flotilla: the consumer stops, and its time for that is over")
	errMessageLost = errors.New("flotilla: the message is lost: others may have it")
)

// A consumer is one call of Consume.
type consumer struct {
	queue   *Queue
	handler func(context.Context, *Message) error
	opts    ConsumeOptions
	slots   chan struct{} // holds a token for each message that is asked for, or that a handler has
	// settling holds a token for each message that is being acknowledged or given back. The next one is
	// received meanwhile: the server can write both to its log at once.
	settling chan struct{}
	// working lasts until all handlers have ended.
	working  context.Context //nolint:containedctx // it is that of all that the consumer does
	handlers sync.WaitGroup
	// received says that the server has let it receive.
	received atomic.Bool
	// lasts has one for each receiver.
	lasts [receivers]lasting
	// own is the queue's own visibility, as far as is known, and asked when it was asked for last, in Unix nanoseconds.
	own, asked atomic.Int64
	background sync.WaitGroup

	mu   sync.Mutex
	held map[*Message]*handling
}

// handling is a message that a handler deals with.
type handling struct {
	lose context.CancelCauseFunc
	// renewed is when its visibility began, at the earliest.
	renewed time.Time
}

// receivers is how many requests for messages are on their way at once, while handlers get free one
// by one: so nobody who is free waits for the answer to the request before.
const receivers = 2

// receiveAll receives for as long as the context lasts.
func (c *consumer) receiveAll(ctx context.Context) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var all sync.WaitGroup
	errs := make([]error, receivers)
	for i := range errs {
		c.lasts[i] = lasting{worked: &c.received, health: c.queue.client.health}
		all.Go(func() {
			defer stop()
			errs[i] = c.receive(ctx, &c.lasts[i])
		})
	}
	all.Wait()
	return cmp.Or(errs...)
}

// receive receives until the context ends, or messages are refused.
func (c *consumer) receive(ctx context.Context, lasts *lasting) error {
	defer lasts.over()
	for {
		free := c.takeSlots(ctx)
		if free == 0 {
			return nil
		}
		messages, err := c.receiveSome(ctx, min(free, 100))
		for range free - len(messages) {
			<-c.slots
		}
		for _, m := range messages {
			c.begin(ctx, m)
		}
		if ctx.Err() != nil {
			return nil // it was to end
		}
		if err == nil {
			lasts.works()
			continue
		}
		after, again := lasts.goesOn(err)
		if !again {
			return err
		}
		c.queue.client.rest(ctx, after)
	}
}

// receiveSome receives messages, and waits for the first one. The end of the context ends the waiting and
// no request: its answer may have messages, which nobody else would get for long.
func (c *consumer) receiveSome(ctx context.Context, most int) ([]*Message, error) {
	for {
		messages, err := c.queue.TryReceive(c.working, &ReceiveOptions{Max: most, Visibility: c.visibility()})
		if err == nil {
			c.received.Store(true)
			for i := range c.lasts { // while the queue is empty this receiver keeps all slots, and no other one asks
				c.queue.client.health.works(&c.lasts[i])
			}
		}
		if err != nil || len(messages) > 0 || ctx.Err() != nil {
			return messages, err
		}
		if err := c.queue.awaitMessages(ctx); err != nil {
			return nil, err
		}
	}
}

// takeSlots takes one slot, which it waits for, and all others that are free. It returns 0 once
// the context has ended.
func (c *consumer) takeSlots(ctx context.Context) int {
	select {
	case <-ctx.Done():
		return 0
	case c.slots <- struct{}{}:
	}
	for n := 1; ; n++ {
		select {
		case c.slots <- struct{}{}:
		default:
			return n
		}
	}
}

// begin has a message dealt with, which has a slot.
func (c *consumer) begin(ctx context.Context, m *Message) {
	c.handlers.Go(func() {
		free := sync.OnceFunc(func() { <-c.slots })
		defer free()
		if ctx.Err() != nil {
			c.giveBack(ctx, c.working, m, NackOptions{Untried: true}, NackOptions{Untried: true})
			return
		}
		working, lose := context.WithCancelCause(c.working)
		defer lose(nil)
		if trace := c.queue.client.cfg.Tracing; trace != nil && trace.Extract != nil {
			working = trace.Extract(working, m.Attributes)
		}
		c.mu.Lock()
		c.held[m] = &handling{lose: lose, renewed: m.asked}
		c.mu.Unlock()
		c.learnVisibility()
		err := c.handle(working, m)
		c.settling <- struct{}{}
		defer func() { <-c.settling }()
		c.mu.Lock()
		delete(c.held, m)
		c.mu.Unlock()
		if err != nil {
			c.opts.OnError(m, err)
		}
		free()
		if m.settled.Load() {
			return
		}
		if err == nil {
			c.settle(ctx, context.WithoutCancel(working), m, m.Ack)
			return
		}
		back := NackOptions{Delay: c.opts.Backoff(m.Deliveries), Untried: errors.Is(context.Cause(working), errGraceOver)}
		explained := back
		if _, permanent := errors.AsType[*permanentError](err); permanent {
			explained = NackOptions{DeadLetter: true}
		}
		explained.Reason = err.Error()
		c.giveBack(ctx, context.WithoutCancel(working), m, explained, back)
	})
}

// settleSlack is how much longer than its visibility a message may be valid, as the server counts from when it has the request.
const settleSlack = 10 * time.Second

var errNotTold = errors.New("flotilla: the consumer stops, and the server could not be told of the message: it may come again")

// giveBack has others get a message, or nobody. The plain options are for a cluster that does not take the others yet, because
// not all of its nodes run this version.
func (c *consumer) giveBack(receiving, ctx context.Context, m *Message, opts, plain NackOptions) {
	c.settle(receiving, ctx, m, func(ctx context.Context) error {
		err := m.NackWith(ctx, &opts)
		if told, ok := errors.AsType[*Error](err); ok && told.Code == connect.CodeUnimplemented {
			err = m.NackWith(ctx, &plain)
		}
		return err
	})
}

// settle tells the server what became of a message, over any outage and refusal, until it answers. No time passes for the message
// while no server runs, so only the server knows whether it is lost. Once the consumer receives no more there is less time for that.
func (c *consumer) settle(receiving, ctx context.Context, m *Message, tell func(context.Context) error) {
	most := max(c.handledFor(), requestKnownFor)
	ctx, cancel := context.WithTimeout(ctx, most)
	defer cancel()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	defer context.AfterFunc(receiving, func() {
		pause(ctx, c.visibility()+settleSlack)
		stop(errNotTold)
	})()
	err := tell(ctx)
	if err != nil {
		err = c.persist(ctx, err, most, tell)
	}
	if err != nil {
		c.opts.OnError(m, err)
	}
}

// persist goes on with what has failed with an error, if it may yet succeed. most bounds each attempt.
func (c *consumer) persist(ctx context.Context, err error, most time.Duration, do func(context.Context) error) error {
	lasts := c.queue.client.newLasting(true)
	defer lasts.over()
	pause, again := lasts.goesOn(err)
	if !again || !c.queue.client.rest(ctx, pause) {
		return err
	}
	return c.queue.client.persist(ctx, most, lasts, do)
}

// handle calls the handler, whose panic is an error.
func (c *consumer) handle(ctx context.Context, m *Message) (err error) {
	defer recovered(&err)
	return c.handler(ctx, m)
}

// recovered makes a panic the error of the function that defers it.
func recovered(err *error) {
	if value := recover(); value != nil {
		*err = &PanicError{Value: value, Stack: debug.Stack()}
	}
}

// visibilityAsked is the default of ConsumeOptions.Visibility. What the queue says may be too short to be
// renewed in time, or so long that nobody would get the messages of one that is gone.
const visibilityAsked = 30 * time.Second

func (c *consumer) visibility() time.Duration { return cmp.Or(c.opts.Visibility, visibilityAsked) }

// handledFor is for how long a handler may go on that is cut off from the server.
func (c *consumer) handledFor() time.Duration {
	return max(c.visibility(), time.Duration(c.own.Load()))
}

// ownLasts is for how long the queue's own visibility is taken to be as it was.
const ownLasts = time.Minute

// learnVisibility has the queue's own visibility found out, unless the caller has said what counts.
func (c *consumer) learnVisibility() {
	now, asked := time.Now().UnixNano(), c.asked.Load()
	if c.opts.Visibility != 0 || now-asked < int64(ownLasts) || !c.asked.CompareAndSwap(asked, now) {
		return
	}
	c.background.Go(func() {
		if info, err := c.queue.Info(c.working); err == nil {
			c.own.Store(int64(info.Settings.Visibility))
		}
	})
}

// renew keeps the messages that are held from others, all of them at once, and ends the work on
// those that are lost.
func (c *consumer) renew() {
	every := max(c.visibility()/3, time.Millisecond)
	timer := time.NewTimer(every)
	defer timer.Stop()
	for {
		select {
		case <-c.working.Done():
			return
		case <-timer.C:
		}
		held, lostAt := c.holds()
		next := every
		for part := range slices.Chunk(held, gatheredMax) {
			if !c.extend(part, lostAt) {
				next = every / 5 // so that it is renewed soon after an outage
			}
		}
		_, lostAt = c.holds()
		timer.Reset(max(0, min(next, time.Until(lostAt))))
	}
}

// holds returns the messages that handlers have, and when the next one of them is lost unless it is renewed. The work on
// those that are lost already ends.
func (c *consumer) holds() (held []*Message, lostAt time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	lostAt = now.Add(time.Hour)
	for m, h := range c.held {
		if m.settled.Load() {
			continue
		}
		until := h.renewed.Add(c.handledFor())
		if !now.Before(until) {
			h.lose(errMessageLost)
			delete(c.held, m)
			continue
		}
		held = append(held, m)
		if until.Before(lostAt) {
			lostAt = until
		}
	}
	return held, lostAt
}

// extend renews messages. It is false if the server could not be asked, until some time at most.
func (c *consumer) extend(held []*Message, until time.Time) bool {
	receipts := make([]string, len(held))
	for i, m := range held {
		receipts[i] = m.Receipt
	}
	asked := time.Now()
	if limit := asked.Add(c.visibility() / 3); limit.Before(until) {
		until = limit
	}
	ctx, cancel := context.WithDeadline(c.working, until)
	errs, err := c.queue.extend(ctx, receipts, c.visibility())
	cancel()
	if err != nil {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, m := range held {
		h := c.held[m]
		switch {
		case h == nil, m.settled.Load(): // it was dealt with
		case errs[i] == nil:
			h.renewed = asked
		default:
			h.lose(errMessageLost)
			delete(c.held, m)
		}
	}
	return true
}
