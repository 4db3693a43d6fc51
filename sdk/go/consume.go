package flotilla

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/sdk/go/internal/pacing"
)

// ConsumeOptions configures Queue.Consume.
type ConsumeOptions struct {
	// Concurrency is the maximum number of concurrent handlers. It defaults to 10. The next message can be
	// received while the previous acknowledgement is in flight.
	Concurrency int
	// Visibility is the visibility timeout, which is extended while a handler runs. It defaults to 30 s. It also
	// limits how long a handler runs while disconnected, which defaults to the queue's setting if that is longer.
	Visibility time.Duration
	// Backoff returns the retry delay for a failed message. By default, it starts at about 1 s and doubles up to 5
	// min, with jitter.
	Backoff func(deliveries int) time.Duration
	// Grace is how long handlers can keep running after the context is done. It defaults to 30 s. During an
	// outage, Consume then tries to report their results for up to Visibility plus 10 s.
	Grace time.Duration
	// OnError is called when a handler fails, exceeds its time limit or keeps running after it, or when a message cannot
	// be settled. By default, errors of the handler are logged with log/slog.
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
		c.Backoff = handlerBackoff
	}
	return c
}

// logHandlerFailure logs a handler's error, unless the handler only asked for a later retry.
func logHandlerFailure(ctx context.Context, m *Message, err error) {
	if !errors.As(err, new(*retryAfterError)) {
		slog.ErrorContext(ctx, "message handler failed", "queue", m.queue.name, "message", m.ID, "error", err) //nolint:forbidigo,sloglint // the documented default
	}
}

// handlerBackoff returns the default retry delay after the nth failure.
func handlerBackoff(n int) time.Duration {
	pause := pacing.Backoff{First: time.Second, Max: 5 * time.Minute}.Delay(n - 1)
	return pause*3/4 + pacing.FullJitter(pause/2)
}

// Permanent wraps a handler's error so that the message is dead-lettered immediately, with the error as its
// reason. See NackOptions.DeadLetter.
func Permanent(err error) error {
	if err == nil {
		return nil
	}
	return &permanentError{err}
}

type permanentError struct{ error }

func (e *permanentError) Unwrap() error { return e.error }

// PanicError is the error for a handler that panicked.
type PanicError struct {
	// Value is the panic value, and Stack is the stack trace.
	Value any
	Stack []byte
}

func (e *PanicError) Error() string { return fmt.Sprintf("the handler panicked: %v", e.Value) }

// Consume calls handler for each message until ctx is done, and then waits for running handlers.
//
//	err := ns.Queue("mails").Consume(ctx, func(ctx context.Context, m *flotilla.Message) error {
//		return mailer.Send(ctx, m.Body)
//	}, nil)
//
// If the handler returns nil, the message is acknowledged, unless the handler has already settled it. If it
// fails or panics, the message is retried with backoff and may be dead-lettered (see QueueSettings and
// Permanent). Acks and nacks are retried for nine minutes, or for the visibility timeout if that is longer. To postpone
// the message without using an attempt, return Snooze.
//
// The handler's context is canceled when the message is lost. While disconnected, a handler can run for the
// queue's visibility timeout, although the message may be redelivered after 30 s. The context is also canceled when the
// grace period ends, and within 10 s of Queue.CancelJob.
//
// A handler that uses its context may have stopped early, so once the context is canceled, its message is returned to the queue
// whatever it returns. That does not count as an attempt. If such a handler finishes its work anyway, it should call
// Message.Ack with context.WithoutCancel. A handler that never uses its context is acknowledged as usual.
//
// At QueueSettings.AttemptTimeout, the server fails the attempt, and the context is canceled with the cause ErrAttemptTimedOut.
// A handler that keeps running still counts toward the concurrency limit, and is reported with ErrHandlerStuck.
//
// While handlers finish faster than a round trip to the server, Consume prefetches up to 100 messages, unless the queue is FIFO
// or has limits. A message that has not started within 100 ms is returned, which does not count as an attempt.
//
// When ctx is done, Consume stops receiving and immediately returns unstarted messages to the queue. It retries
// outages and temporary errors. It fails only on a configuration error at startup, such as ErrPermissionDenied,
// or on a permanent error. See the package documentation.
func (q *Queue) Consume(ctx context.Context, handler func(context.Context, *Message) error, opts *ConsumeOptions) error {
	c := &consumer{queue: q, handler: handler, opts: opts.withDefaults(), held: make(map[*Message]*handling)}
	c.freed = make(chan struct{}, 1)
	working, stop := context.WithCancelCause(context.WithoutCancel(ctx))
	defer stop(nil)
	c.working = working
	// A handler that outlasts the grace period must not lose its message, which would count as a failed attempt.
	holding, stopHolding := context.WithCancel(context.WithoutCancel(ctx))
	defer stopHolding()
	var renewing sync.WaitGroup
	renewing.Go(func() { c.renew(holding) })
	reporting, stopReporting := context.WithCancelCause(context.WithoutCancel(ctx))
	defer stopReporting(nil)
	c.reporting = reporting
	receiving, stopReceiving := context.WithCancel(ctx)
	defer c.giveUpAfter(receiving, reporting, stopReporting)()
	err := c.receive(receiving)
	stopReceiving()
	c.mu.Lock()
	c.returnPrefetched(receiving)
	c.mu.Unlock()
	grace := time.AfterFunc(c.opts.Grace, func() { stop(errGraceOver) })
	defer grace.Stop()
	c.handlers.Wait()
	stop(nil)
	stopHolding()
	renewing.Wait()
	c.background.Wait()
	return err
}

var (
	errGraceOver   = errors.New("flotilla: the consumer's shutdown grace period expired")
	errJobLost     = fmt.Errorf("flotilla: the job was canceled, or its visibility timeout expired (%w)", ErrReceiptStale)
	errMessageLost = errors.New("flotilla: the message's visibility timeout could not be extended, so it may be redelivered")
)

// A consumer is one call of Consume.
type consumer struct {
	queue   *Queue
	handler func(context.Context, *Message) error
	opts    ConsumeOptions
	freed   chan struct{} // signaled when running or unsettled has decreased
	// working is canceled when all handlers have returned or the grace period ends.
	working  context.Context //nolint:containedctx // shared by all handlers
	handlers sync.WaitGroup
	// reporting is canceled when the acks and nacks that began before the shutdown must give up.
	reporting context.Context //nolint:containedctx // shared by all handlers
	shared    atomic.Pointer[sharedDeadline]
	// own caches the queue's visibility timeout, and asked is when it was last fetched, in Unix nanoseconds.
	own, asked atomic.Int64
	background sync.WaitGroup

	mu   sync.Mutex
	held map[*Message]*handling
	// running is the number of running handlers. unsettled also counts prefetched messages, and pending acks and nacks.
	running, unsettled int
	prefetched         []prefetchedMessage // empty unless all handlers are running
	pace               handlerPace
}

// handling is the state of a message whose handler is running.
type handling struct {
	lose context.CancelCauseFunc
	// renewed is a lower bound for the start of the current visibility timeout.
	renewed time.Time
}

// begin starts the handler for a message that counts as running.
func (c *consumer) begin(ctx context.Context, m *Message) {
	c.handlers.Go(func() {
		defer c.settled(1)
		began := time.Now()
		free := sync.OnceFunc(func() { c.startNext(ctx, time.Since(began)) })
		defer free()
		if ctx.Err() != nil {
			c.settle(ctx, context.WithoutCancel(ctx), m, m.Return)
			return
		}
		working, lose := context.WithCancelCause(c.working)
		defer lose(nil)
		if trace := c.queue.client.cfg.Tracing; trace != nil && trace.Extract != nil {
			working = trace.Extract(working, m.Attributes)
		}
		if m.attempt != nil {
			m.attempt.consumed = true
		}
		c.mu.Lock()
		c.held[m] = &handling{lose: lose, renewed: m.asked}
		c.mu.Unlock()
		c.learnVisibility()
		watching := &handlerContext{Context: working}
		returned := c.enforceTimeLimit(working, m, lose)
		err := c.handle(watching, m)
		returned()
		// The handler may also have used the context of Consume.
		interrupted := watching.interruption() != nil || ctx.Err() != nil && errors.Is(err, ctx.Err())
		c.mu.Lock()
		delete(c.held, m)
		c.mu.Unlock()
		if (err != nil || interrupted) && !m.settled.Load() && errors.Is(context.Cause(working), ErrAttemptTimedOut) {
			c.report(working, m, timeLimitError(m, err))
			return // the server fails the attempt, and a nack could replace its reason or undo the attempt
		}
		if _, snoozed := snoozeOf(err); err != nil && !snoozed && (c.opts.OnError != nil || !interrupted && working.Err() == nil && !m.isStale()) {
			c.report(working, m, err)
		}
		free()
		if !m.settled.Load() && (err == nil && !interrupted || !m.isStale()) {
			c.settle(ctx, context.WithoutCancel(working), m, c.outcome(working, m, err, interrupted))
		}
	})
}

// outcome returns the call that settles a message whose handler has returned err. Before an ack or nack, it sends unsent progress.
func (c *consumer) outcome(working context.Context, m *Message, err error, interrupted bool) func(context.Context) error {
	_, permanent := errors.AsType[*permanentError](err)
	delay, snoozed := snoozeOf(err)
	if !snoozed && (interrupted || err != nil && !permanent && errors.Is(context.Cause(working), errGraceOver)) {
		return m.Return
	}
	m.flushProgress(working)
	if err == nil {
		return m.Ack
	}
	if snoozed {
		return func(ctx context.Context) error { return m.Snooze(ctx, delay) }
	}
	nack := NackOptions{Reason: err.Error(), DeadLetter: permanent}
	if !permanent {
		nack.Delay = c.opts.Backoff(m.Deliveries)
		if retry, ok := errors.AsType[*retryAfterError](err); ok {
			nack.Delay = retry.delay
		}
	}
	return func(ctx context.Context) error { return m.NackWith(ctx, &nack) }
}

// report passes a handler's failure to OnError, or logs it.
func (c *consumer) report(ctx context.Context, m *Message, err error) {
	if c.opts.OnError != nil {
		c.opts.OnError(m, err)
	} else {
		logHandlerFailure(ctx, m, err)
	}
}

// settleSlack allows for the server starting the visibility timeout later than the client.
const settleSlack = 10 * time.Second

var errNotSettled = errors.New("flotilla: the consumer stopped before it could settle the message, which may be redelivered")

// settle sends an ack or nack, retrying through outages. Visibility timers pause while the cluster is down, so
// only the server knows whether the receipt is still valid. Retries end sooner during shutdown.
func (c *consumer) settle(receiving, ctx context.Context, m *Message, send func(context.Context) error) {
	most := max(c.handledFor(), requestKnownFor)
	ctx, cancel := c.settleContext(receiving, ctx, most)
	defer cancel()
	err := send(ctx)
	if err != nil {
		err = c.persist(ctx, err, most, send)
	}
	if err != nil && c.opts.OnError != nil {
		c.opts.OnError(m, err)
	}
}

// A sharedDeadline is the context of the acks and nacks that begin within shareFor. Separate contexts would cost as
// much as the acks themselves.
type sharedDeadline struct {
	ctx context.Context //nolint:containedctx // shared by all handlers
	// cancel is called only if the context is never used. Otherwise it ends by its deadline or with the consumer.
	cancel  context.CancelFunc
	created time.Time
	timeout time.Duration
}

const shareFor = 10 * time.Second

// settleContext returns a context that ends after about the timeout, or sooner during shutdown.
func (c *consumer) settleContext(receiving, ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	for receiving.Err() == nil && c.queue.client.cfg.Tracing == nil { // a traced message needs the values of ctx
		old := c.shared.Load()
		if old != nil && old.timeout == timeout && time.Since(old.created) < shareFor {
			return old.ctx, func() {}
		}
		if fresh := c.newSharedDeadline(timeout); !c.shared.CompareAndSwap(old, fresh) {
			fresh.cancel()
		}
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	ctx, stop := context.WithCancelCause(ctx)
	forget := c.giveUpAfter(receiving, ctx, stop)
	return ctx, func() {
		forget()
		cancel()
	}
}

func (c *consumer) newSharedDeadline(timeout time.Duration) *sharedDeadline {
	ctx, cancel := context.WithTimeout(c.reporting, timeout)
	return &sharedDeadline{ctx: ctx, cancel: cancel, created: time.Now(), timeout: timeout}
}

// giveUpAfter cancels ctx once the consumer has been shutting down for longer than a visibility timeout.
func (c *consumer) giveUpAfter(receiving, ctx context.Context, stop context.CancelCauseFunc) (forget func() bool) {
	return context.AfterFunc(receiving, func() {
		pacing.Sleep(ctx, c.visibility()+settleSlack)
		stop(errNotSettled)
	})
}

// persist retries do if err is recoverable. most is the timeout per attempt.
func (c *consumer) persist(ctx context.Context, err error, most time.Duration, do func(context.Context) error) error {
	loop := c.queue.client.newRetryLoop(true)
	defer loop.finish()
	pause, again := loop.shouldRetry(err)
	if !again || !c.queue.client.backOff(ctx, pause) {
		return err
	}
	return c.queue.client.persist(ctx, most, loop, do)
}

// handle runs the handler, converting a panic to an error.
func (c *consumer) handle(ctx context.Context, m *Message) (err error) {
	defer recovered(&err)
	return c.handler(ctx, m)
}

// recovered converts a panic to a PanicError. It must be deferred.
func recovered(err *error) {
	if value := recover(); value != nil {
		*err = &PanicError{Value: value, Stack: debug.Stack()}
	}
}

// visibilityDefault is the default for ConsumeOptions.Visibility. The queue's setting could be too short to
// extend in time, or so long that it strands a dead consumer's messages.
const visibilityDefault = 30 * time.Second

func (c *consumer) visibility() time.Duration { return cmp.Or(c.opts.Visibility, visibilityDefault) }

// handledFor returns how long a handler may run while disconnected.
func (c *consumer) handledFor() time.Duration {
	return max(c.visibility(), time.Duration(c.own.Load()))
}

// visibilityCacheTTL is how long the queue's visibility timeout is cached.
const visibilityCacheTTL = time.Minute

// learnVisibility refreshes the queue's visibility timeout in the background, unless the caller set one.
func (c *consumer) learnVisibility() {
	now, asked := time.Now().UnixNano(), c.asked.Load()
	if c.opts.Visibility != 0 || now-asked < int64(visibilityCacheTTL) || !c.asked.CompareAndSwap(asked, now) {
		return
	}
	c.background.Go(func() {
		if info, err := c.queue.Info(c.working); err == nil {
			c.own.Store(int64(info.Settings.Visibility))
		}
	})
}

// jobHeartbeatMax is the longest interval between extensions of a tracked message, which detect its cancellation.
const jobHeartbeatMax = 10 * time.Second

// renew periodically extends all held messages, and cancels the handlers of lost messages.
func (c *consumer) renew(ctx context.Context) {
	every := min(max(c.visibility()/3, time.Millisecond), jobHeartbeatMax)
	timer := time.NewTimer(every)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		}
		held, lostAt := c.heldMessages()
		next := every
		for part := range slices.Chunk(held, batchItemsMax) {
			if !c.extend(ctx, part, lostAt) {
				next = every / 5 // retry soon after an outage
			}
		}
		_, lostAt = c.heldMessages()
		timer.Reset(max(0, min(next, time.Until(lostAt))))
	}
}

// heldMessages returns the messages to extend, and the earliest deadline. It cancels the handlers of lost messages.
func (c *consumer) heldMessages() (held []*Message, lostAt time.Time) {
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
		if m.Tracked || now.Sub(h.renewed)+jobHeartbeatMax >= c.visibility()/3 {
			held = append(held, m)
		}
		if until.Before(lostAt) {
			lostAt = until
		}
	}
	return held, lostAt
}

// extend extends the messages' visibility timeout. It returns false if the request fails or times out.
func (c *consumer) extend(ctx context.Context, held []*Message, until time.Time) bool {
	receipts := make([]string, len(held))
	var progress [][]byte
	for i, m := range held {
		receipts[i] = m.Receipt
		if unsent := m.unsentProgress(); unsent != nil {
			progress = append(progress, make([][]byte, len(held)-len(progress))...)
			progress[i] = *unsent
		}
	}
	asked := time.Now()
	if limit := asked.Add(c.visibility() / 3); limit.Before(until) {
		until = limit
	}
	ctx, cancel := context.WithDeadline(ctx, until)
	errs, err := c.queue.extend(ctx, receipts, c.visibility(), progress...)
	cancel()
	if err != nil {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, m := range held {
		if progress != nil && progress[i] != nil {
			m.attempt.unsent.Store(nil) // the handler sends its next report itself
		}
		h := c.held[m]
		switch {
		case h == nil, m.settled.Load(): // already handled
		case errs[i] == nil:
			h.renewed = asked
		case m.mayHaveTimedOut():
			h.lose(ErrAttemptTimedOut)
			delete(c.held, m)
		case m.Tracked:
			m.noteStale(errs[i])
			h.lose(errJobLost)
			delete(c.held, m)
		default:
			h.lose(errMessageLost)
			delete(c.held, m)
		}
	}
	return true
}
