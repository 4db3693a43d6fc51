package harness

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"time"
)

// sample is what a caller measures in a slice.
type sample struct {
	latencies []time.Duration
	// waits are how long it waited for each lock, of workloads that contend for one.
	waits []time.Duration
	end   time.Time
}

// RunSlice puts a server under load and measures what it takes.
func RunSlice(ctx context.Context, s *Side, w Workload, callers []*Caller, length time.Duration) (SliceResult, error) {
	var r SliceResult
	before, err := s.Server.Usage()
	if err != nil {
		return r, err
	}
	clientBefore, err := OwnCPU()
	if err != nil {
		return r, err
	}
	r.Latencies, r.Elapsed, err = runLoad(ctx, w, callers, length)
	if err != nil {
		return r, fmt.Errorf("%s of %s with %d callers: %w", w.Name, s.Name, len(callers), err)
	}
	for _, c := range callers {
		r.waits = append(r.waits, c.waits...)
	}
	clientAfter, err := OwnCPU()
	if err != nil {
		return r, err
	}
	after, err := s.Server.Usage()
	if err != nil {
		return r, err
	}
	r.ServerCPU, r.clientCPU, r.memory = after.CPU-before.CPU, clientAfter-clientBefore, after.Memory
	return r, nil
}

// runLoad lets all callers call, each as soon as its last call was answered,
// for about so long. The first error ends it.
func runLoad(ctx context.Context, w Workload, callers []*Caller, length time.Duration) ([]time.Duration, time.Duration, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var running sync.WaitGroup
	start := make(chan struct{})
	var begin time.Time // set before start is closed
	for _, c := range callers {
		running.Go(func() {
			<-start
			if err := c.call(ctx, w, begin.Add(length)); err != nil {
				cancel(err)
			}
		})
	}
	begin = time.Now()
	close(start)
	running.Wait()
	if err := context.Cause(ctx); err != nil {
		return nil, 0, err
	}
	var all []time.Duration
	end := begin
	for _, c := range callers {
		all = append(all, c.latencies...)
		if c.end.After(end) {
			end = c.end
		}
	}
	return all, end.Sub(begin), nil
}

// call makes operations, at least one, until the deadline has passed.
func (c *Caller) call(ctx context.Context, w Workload, deadline time.Time) error {
	c.latencies, c.waits = c.latencies[:0], c.waits[:0]
	for began := time.Now(); ; {
		if err := w.Op(ctx, c); err != nil {
			return err
		}
		c.end = time.Now()
		c.latencies = append(c.latencies, c.end.Sub(began))
		if began = c.end; !began.Before(deadline) {
			return nil
		}
	}
}

// PrepareCallers does what the workload needs done before.
func PrepareCallers(ctx context.Context, w Workload, callers []*Caller) error {
	return eachOnce(ctx, w.prepare, callers)
}

// FinishCallers ends what PrepareCallers began.
func FinishCallers(ctx context.Context, w Workload, callers []*Caller) error {
	return eachOnce(ctx, w.finish, callers)
}

// eachOnce has all callers do something, unless it is nil.
func eachOnce(ctx context.Context, do func(context.Context, *Caller) error, callers []*Caller) error {
	if do == nil {
		return nil
	}
	_, _, err := runLoad(ctx, Workload{Op: do}, callers, 0)
	return err
}

// settleMax is for how long a server may be busy with what a load has left.
const settleMax = time.Minute

// Settle waits until a server has used less than a fifth of a processor during a pause. It returns what it used
// before that: work that it had put off, which must not hit the other server.
func Settle(ctx context.Context, s *Server, pause time.Duration) (putOff time.Duration, err error) {
	before, err := s.Usage()
	for end := time.Now().Add(settleMax); err == nil && time.Now().Before(end); {
		if err := Rest(ctx, pause); err != nil {
			return 0, err
		}
		after, err := s.Usage()
		if err != nil || after.CPU-before.CPU <= pause/5 {
			return putOff, err
		}
		putOff, before = putOff+after.CPU-before.CPU, after
	}
	return putOff, err
}

// Rest lets a server finish what it still does for the slice before, and frees
// what this process remembers of it, so that both sides find the same machine.
func Rest(ctx context.Context, pause time.Duration) error {
	runtime.GC()
	return Wait(ctx, pause)
}

// Wait waits unless the run ends first.
func Wait(ctx context.Context, pause time.Duration) error {
	timer := time.NewTimer(pause)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
