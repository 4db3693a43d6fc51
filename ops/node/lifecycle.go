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

// These limit how long a stop takes in all: container runtimes kill after ten seconds, and the
// process has its last lines to print. A stop begins with the callers and ends with the disk.
// The limit of each step counts from the beginning of the stop, even if the step before took all of its
// time. Most stops take some milliseconds.
const (
	stopMax = 8 * time.Second

	drainedBy  = 3 * time.Second            // others lead
	answeredBy = 4500 * time.Millisecond    // callers have their answers
	peersBy    = answeredBy + 2*time.Second // so have other nodes
	shardsBy   = peersBy + time.Second/2    // nothing waits for a shard
)

// ErrKilled is a cause for ending the context of Run. It stops the node as abruptly as a process
// can stop a part of itself: it hands over no shard, and cuts off the calls that are under way. Unlike
// kill -9, it closes its files and takes back its sign of life.
var ErrKilled = errors.New("the node is killed")

// HungError says that a node did not stop, or did not even start, in the time that it
// has. Parts of it may still run: the process must end, which is to the data as a crash
// is. What was acknowledged is on disk.
type HungError struct {
	// Doing is what it was at.
	Doing string
}

func (e *HungError) Error() string {
	return fmt.Sprintf("the node ends without a proper stop, for which %v did not do: it hung while %s; what was acknowledged is on disk", stopMax, e.Doing)
}

// failureError is why a node ends that nobody told to.
type failureError struct{ error }

func (e *failureError) Unwrap() error { return e.error }

// part is one of what a node consists of. Each that starts returns how it is stopped.
type part struct {
	name  string
	start func(context.Context) (stop func() error, err error)
}

// lifecycle starts and stops what a node consists of.
type lifecycle struct {
	end context.CancelCauseFunc
	// doing is what the node is at.
	doing atomic.Pointer[string]
	// stopping is when the stop began.
	stopping time.Time
	// killed is whether the stop was caused by ErrKilled.
	killed bool
}

// fail ends the node.
func (l *lifecycle) fail(err error) { l.end(&failureError{err}) }

// run runs the parts until ctx ends, of which it takes care that it does when one of
// them fails. It returns at most stopMax later.
func (l *lifecycle) run(ctx context.Context, parts []part, ready func(context.Context) error) error {
	ctx, l.end = context.WithCancelCause(ctx)
	defer l.end(nil)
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
			err = &HungError{Doing: *l.doing.Load()}
		}
	}
	if failure, ok := errors.AsType[*failureError](context.Cause(ctx)); ok && !errors.Is(err, failure) {
		return errors.Join(failure.error, err)
	}
	return err
}

// runParts starts the parts, in their order, and stops them in reverse.
func (l *lifecycle) runParts(ctx context.Context, parts []part, ready func(context.Context) error) (err error) {
	var started []part // with what stops them
	var stops []func() error
	defer func() {
		l.end(nil) // from now on run counts the time
		l.stopping, l.killed = time.Now(), errors.Is(context.Cause(ctx), ErrKilled)
		for i, stop := range slices.Backward(stops) {
			l.note("stopping " + started[i].name)
			err = errors.Join(err, stop())
		}
	}()
	for _, p := range parts {
		l.note("starting " + p.name)
		stop, err := p.start(ctx)
		if ctx.Err() != nil {
			err = nil // whatever it was, nobody waits for the start any more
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
	l.note("serving")
	if err := ready(ctx); err != nil {
		return err
	}
	<-ctx.Done()
	return nil
}

// note notes what the node is at.
func (l *lifecycle) note(doing string) { l.doing.Store(&doing) }

// until is the context of a step of the stop.
func (l *lifecycle) until(ctx context.Context, by time.Duration) (context.Context, context.CancelFunc) {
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

// nothing is how a part is stopped that has nothing to stop.
func nothing() error { return nil }
