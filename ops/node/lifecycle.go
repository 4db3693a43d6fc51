package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Shutdown must fit in the ten seconds that container runtimes allow, with time left to flush the log. It starts
// with the clients, ends with the disk, and usually takes milliseconds. Each deadline counts from its start.
const (
	stopMax = 8 * time.Second

	drainDeadline   = 3 * time.Second                 // leadership is transferred
	clientsDeadline = 4500 * time.Millisecond         // client calls have finished
	peersDeadline   = clientsDeadline + 2*time.Second // calls from other nodes have finished
	shardsDeadline  = peersDeadline + time.Second/2   // no operation is waiting for a shard
)

// ErrKilled is a cancellation cause for the context of Run. The node then stops without transferring leadership,
// and aborts running calls. Unlike after kill -9, it closes its files and revokes its liveness lease.
var ErrKilled = errors.New("the node was killed")

// HungError means that a node did not stop in time, because a startup or shutdown step hung. Components may still
// be running, so the process must exit. That is equivalent to a crash: acknowledged writes are on disk.
type HungError struct {
	// Doing is the step that hung.
	Doing string
}

func (e *HungError) Error() string {
	return fmt.Sprintf("the node did not shut down within %v: it hung while %s; acknowledged writes are on disk", stopMax, e.Doing)
}

// failureError is the cause of a shutdown that was not requested.
type failureError struct{ error }

func (e *failureError) Unwrap() error { return e.error }

// A part is a startup step. start returns the function that undoes it.
type part struct {
	name  string
	start func(context.Context) (stop func() error, err error)
}

// lifecycle starts and stops the parts of a node.
type lifecycle struct {
	cancel context.CancelCauseFunc
	// activity describes the current step.
	activity atomic.Pointer[string]
	// stopping is when the shutdown began.
	stopping time.Time
	// killed is set if ErrKilled caused the shutdown.
	killed bool
}

// fail stops the node with an error.
func (l *lifecycle) fail(err error) { l.cancel(&failureError{err}) }

// run runs the parts until ctx is done or one of them fails, and returns at most stopMax later.
func (l *lifecycle) run(ctx context.Context, parts []part, ready func(context.Context) error) error {
	ctx, l.cancel = context.WithCancelCause(ctx)
	defer l.cancel(nil)
	ended := make(chan error, 1)
	go func() { ended <- l.runParts(ctx, parts, ready) }()
	var err error
	select {
	case err = <-ended:
	case <-ctx.Done():
		hung := time.NewTimer(stopMax)
		defer hung.Stop()
		select {
		case err = <-ended:
		case <-hung.C:
			err = &HungError{Doing: *l.activity.Load()}
		}
	}
	if failure, ok := errors.AsType[*failureError](context.Cause(ctx)); ok && !errors.Is(err, failure) {
		return errors.Join(failure.error, err)
	}
	return err
}

// runParts starts the parts in order, and stops them in reverse.
func (l *lifecycle) runParts(ctx context.Context, parts []part, ready func(context.Context) error) (err error) {
	var started []part // parallel to stops
	var stops []func() error
	defer func() {
		l.cancel(nil) // starts the shutdown timer in run
		l.stopping, l.killed = time.Now(), errors.Is(context.Cause(ctx), ErrKilled)
		for i, stop := range slices.Backward(stops) {
			l.setActivity("stopping " + started[i].name)
			err = errors.Join(err, stop())
		}
	}()
	for _, p := range parts {
		l.setActivity("starting " + p.name)
		stop, err := p.start(ctx)
		if ctx.Err() != nil {
			err = nil // the start was canceled, so its error does not matter
		}
		if err != nil {
			return err
		}
		if stop != nil {
			started, stops = append(started, p), append(stops, stop)
		}
		if ctx.Err() != nil {
			return nil
		}
	}
	l.setActivity("serving")
	if err := ready(ctx); err != nil {
		return err
	}
	<-ctx.Done()
	return nil
}

func (l *lifecycle) setActivity(doing string) { l.activity.Store(&doing) }

// stopContext returns the context for a shutdown step with the given deadline.
func (l *lifecycle) stopContext(ctx context.Context, by time.Duration) (context.Context, context.CancelFunc) {
	if l.killed {
		by = 0
	}
	return context.WithDeadline(context.WithoutCancel(ctx), l.stopping.Add(by))
}

// background runs each task on a goroutine, and returns a function that cancels them and waits. They ignore the
// cancellation of ctx, so that they stop in order. A task that returns an error stops the node.
func (l *lifecycle) background(ctx context.Context, tasks ...func(context.Context) error) func() error {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var running sync.WaitGroup
	for _, run := range tasks {
		running.Go(func() {
			if err := run(ctx); err != nil {
				l.fail(err)
			}
		})
	}
	return func() error {
		cancel()
		running.Wait()
		return nil
	}
}

// noStop is the stop function of a part that needs no cleanup.
func noStop() error { return nil }
