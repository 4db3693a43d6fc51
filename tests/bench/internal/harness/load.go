package harness

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"time"
)

// sample holds one caller's measurements for one interval of load.
type sample struct {
	latencies []time.Duration
	// waits holds the lock wait times, in workloads with a contended lock.
	waits []time.Duration
	end   time.Time
}

// RunSlice puts a server under load for one measurement interval, and measures latency and resource use.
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

// runLoad runs all callers in a closed loop for about the given time. It stops at the first error.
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

// call repeats the workload's operation until the deadline has passed. It runs the operation at least once.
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

// PrepareCallers runs the workload's setup for each caller.
func PrepareCallers(ctx context.Context, w Workload, callers []*Caller) error {
	return eachOnce(ctx, w.prepare, callers)
}

// FinishCallers runs the workload's cleanup for each caller.
func FinishCallers(ctx context.Context, w Workload, callers []*Caller) error {
	return eachOnce(ctx, w.finish, callers)
}

// eachOnce calls do once for each caller, unless do is nil.
func eachOnce(ctx context.Context, do func(context.Context, *Caller) error, callers []*Caller) error {
	if do == nil {
		return nil
	}
	_, _, err := runLoad(ctx, Workload{Op: do}, callers, 0)
	return err
}

// settleMax limits the wait for a server's background work after a load.
const settleMax = time.Minute

// Settle waits until a server is idle, so that its background work does not affect the next measurement. Idle means that it uses at most
// 20% of a CPU for the length of pause. Settle gives up after settleMax, and returns the CPU time of the background work.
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

// Rest lets a server finish its background work from the previous measurement. It also collects this process's garbage, so that both
// servers start under equal conditions.
func Rest(ctx context.Context, pause time.Duration) error {
	runtime.GC()
	return Wait(ctx, pause)
}

// Wait sleeps unless the run is cancelled first.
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
