// Package forward delivers a queue's messages to a URL from the user's machine, as the cluster does for a push target.
//
// It does not use the SDK's consumer, which cannot leave a message unacknowledged or reduce its concurrency.
package forward

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/gateway/outbound/webhook"
	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const (
	visibility = 30 * time.Second
	// grace is how long requests can continue after an interrupt. Their results get the same time again.
	grace      = 5 * time.Second
	receiveMax = 100
)

var errGone = errors.New("stopped because the URL responded with 410 Gone; the message stays in the queue")

// Config configures Run. All fields are required.
type Config struct {
	Namespace, QueueName string
	Queue                *flotilla.Queue
	Target               *webhook.Target
	// Settings provides the concurrency and the retry policy.
	Settings flotilla.PushSettings
	Outages  *api.OutageLog
	// Report describes what happened to a message after an attempt. Calls do not overlap.
	Report func(m *flotilla.Message, result webhook.Result, action string)
}

type forwarder struct {
	Config
	throttle  *throttle
	histories *lru.Cache[uint64, history]
	stop      context.CancelCauseFunc
	requests  sync.WaitGroup
	reporting sync.Mutex
}

func newForwarder(cfg Config, stop context.CancelCauseFunc) *forwarder {
	histories, _ := lru.New[uint64, history](historiesMax) // fails only for sizes below 1
	return &forwarder{Config: cfg, throttle: newThrottle(cfg.Settings.Concurrency), histories: histories, stop: stop}
}

// Run forwards messages until ctx is done, the receiver responds with 410, or the cluster returns a permanent error.
func Run(ctx context.Context, cfg Config) error {
	ctx, stop := context.WithCancelCause(ctx)
	f := newForwarder(cfg, stop)
	err := f.receive(ctx)
	stop(nil)
	f.requests.Wait()
	if errors.Is(context.Cause(ctx), errGone) {
		return errGone
	}
	return err
}

func (f *forwarder) receive(ctx context.Context) error {
	// The first call does not wait, so that errors after it can be treated as outages.
	receive, worked := f.Queue.TryReceive, false
	var policy api.RetryPolicy
	for free := f.throttle.await(ctx); free > 0; free = f.throttle.await(ctx) {
		messages, err := receive(ctx, &flotilla.ReceiveOptions{Max: min(free, receiveMax), Visibility: visibility})
		switch {
		case err == nil:
			receive, worked, policy = f.Queue.Receive, true, api.RetryPolicy{}
			f.Outages.End()
		case ctx.Err() != nil: // interrupted by the user
		case worked && policy.ShouldRetry(err):
			receive = f.Queue.TryReceive
			f.Outages.Begin(time.Now(), err)
			pacing.Sleep(ctx, time.Second)
		default:
			return err
		}
		for _, m := range messages {
			allowed := f.throttle.begin() && ctx.Err() == nil
			f.requests.Go(func() { f.handle(ctx, m, allowed) })
		}
	}
	return nil
}

// handle delivers and settles a message. allowed is false if the limit dropped while the message was being received.
func (f *forwarder) handle(ctx context.Context, m *flotilla.Message, allowed bool) {
	defer f.throttle.end()
	settling, cancel := outlast(ctx, 2*grace)
	defer cancel()
	if !allowed {
		_ = m.Return(settling) // otherwise its visibility timeout expires
		return
	}
	f.restoreAttempts(m)
	result, timedOut := f.deliver(ctx, m)
	if result.Outcome == webhook.Gone {
		f.stop(errGone)
	}
	// The server fails an attempt at its time limit, and a nack could undo that.
	action, err := "exceeded the queue's time limit", error(nil)
	if !timedOut {
		action, err = f.settle(settling, m, result)
	}
	if errors.Is(err, flotilla.ErrReceiptStale) { // receivers may use the receipt before they respond
		action = "already settled or expired"
	} else if err != nil {
		action = fmt.Sprintf("may be redelivered (%v)", err)
	}
	f.reporting.Lock()
	defer f.reporting.Unlock()
	f.Report(m, result, action)
}

// deliver sends the request, and extends the message's visibility timeout meanwhile. It cancels the request at the queue's time limit.
func (f *forwarder) deliver(ctx context.Context, m *flotilla.Message) (_ webhook.Result, timedOut bool) {
	ctx, cancel := outlast(ctx, grace)
	defer cancel()
	// The send time distinguishes messages that have the same ID in different clusters.
	id := webhook.ID(fmt.Sprintf("forward %q %q %d", f.Namespace, f.QueueName, m.SentAt.UnixNano()), m.ID)
	envelope := webhook.NewEnvelope(f.Namespace, f.QueueName, &flotillav1.Message{
		Id: m.ID, Body: m.Body, Attributes: m.Attributes, Deliveries: uint32(m.Deliveries), Receipt: m.Receipt, SentAt: timestamppb.New(m.SentAt),
		Group: m.Group, Priority: uint32(m.Priority), DeadFrom: m.DeadFrom, Reason: m.Reason, ScheduleUnverified: m.ScheduleUnverified, Tracked: m.Tracked,
	})
	done := make(chan webhook.Result, 1)
	go func() { done <- f.Target.Deliver(ctx, id, envelope) }()
	var limit <-chan time.Time
	if m.AttemptTimeout > 0 {
		limit = time.After(m.AttemptTimeout)
	}
	for {
		select {
		case result := <-done:
			return result, false
		case <-limit:
			cancel()
			return <-done, true
		case <-time.After(visibility / 3):
			if err := m.Extend(ctx, visibility); m.Tracked && errors.Is(err, flotilla.ErrReceiptStale) && f.isCanceled(ctx, m) {
				cancel() // settle reports the lost message
			}
		}
	}
}

// isCanceled distinguishes a canceled job from a job that the receiver has acknowledged before responding.
func (f *forwarder) isCanceled(ctx context.Context, m *flotilla.Message) bool {
	job, err := f.Queue.Job(ctx, flotilla.JobID(m.ID))
	return err == nil && job.State == flotilla.JobCanceled
}

func (f *forwarder) settle(ctx context.Context, m *flotilla.Message, result webhook.Result) (action string, _ error) {
	nack := f.observe(m, result)
	if result.Outcome == webhook.Acked {
		if m.Tracked && result.JobResultError != "" {
			return "acknowledged (" + result.JobResultError + ")", m.Ack(ctx)
		}
		return "acknowledged", errors.Join(m.SetResult(result.JobResult), m.Ack(ctx))
	}
	if result.Outcome == webhook.Deferred {
		return "deferred for " + result.Defer.String(), m.Extend(ctx, result.Defer)
	}
	switch {
	case nack.DeadLetter:
		action = "dead-lettered"
	case nack.Delay == 0:
		action = "returned to the queue"
	default:
		action = "retry in " + nack.Delay.Round(time.Millisecond).String()
	}
	return action, m.NackWith(ctx, nack)
}

// outlast returns a context that is canceled the given time after parent.
func outlast(parent context.Context, by time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(parent))
	stop := context.AfterFunc(parent, func() {
		pacing.Sleep(ctx, by)
		cancel()
	})
	return ctx, func() {
		stop()
		cancel()
	}
}
