package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

// The indexes of the control planes that are flooded, restored, moved or used by the storage suite. Control planes from firstQuiet on carry
// only the normal load, and are reported separately.
const (
	floodedLimited = iota
	floodedUnlimited
	restored
	movedLimited
	movedUnlimited
	tested
	firstQuiet
)

// system is the servers of all control planes.
type system struct {
	servers []*process
	stores  []store
	// platform is set only for Flotilla.
	platform *platform
}

// runner measures one system.
type runner struct {
	*site
	*system
	result *result
	opened []*plane
	// current is the phase that calls are recorded in, or nil.
	current atomic.Pointer[phase]
}

// measure starts a system, puts it under load, and removes it. After an error, it still returns the partial result.
func measure(ctx context.Context, o *options, name string) (*result, error) {
	result := &result{name: name}
	start := map[string]func(context.Context, *site) (*system, error){"flotilla": startFlotilla, "etcd": startEtcds, "kine": startKines}[name]
	if start == nil {
		return result, errors.New("unknown system: expected flotilla, etcd or kine")
	}
	s, err := newSite(o, name)
	if err != nil {
		return result, err
	}
	defer s.close()
	r := &runner{site: s, result: result, opened: make([]*plane, o.planes)}
	defer r.closePlanes()
	ctx, cancel := context.WithTimeoutCause(ctx, o.limit, fmt.Errorf("it took more than -limit %v", o.limit))
	defer cancel()
	say("%s: start", name)
	if r.system, err = start(ctx, s); err == nil {
		err = r.run(ctx)
	}
	return result, errors.Join(context.Cause(ctx), err)
}

func (r *runner) closePlanes() {
	for _, p := range r.opened {
		if p != nil {
			p.close()
		}
	}
}

func (r *runner) run(ctx context.Context) error {
	var suite func() (string, error)
	if r.platform != nil && r.suite {
		var err error
		if suite, err = r.platform.prepareSuite(ctx, r.stores[tested]); err != nil {
			r.result.note("", err)
		}
	}
	if err := r.startPlanes(ctx); err != nil {
		return err
	}
	wait(ctx, r.phase/3) // lets the servers become idle
	alone := r.result.add("alone")
	if err := r.during(ctx, alone, r.phase, nil); err != nil {
		return err
	}
	if r.platform == nil {
		return errors.Join(r.disturb(ctx, "one flooded", floodedUnlimited, nil), r.result.failure())
	}

	var testing sync.WaitGroup
	defer testing.Wait()
	if suite != nil {
		testing.Go(func() { r.result.note(suite()) })
	}
	operate := func(moved int) func() {
		return func() {
			revision, err := r.opened[restored].pods.GetCurrentResourceVersion(ctx)
			wait(ctx, r.phase/4)
			var restoring sync.WaitGroup
			restoring.Go(func() {
				if err != nil {
					r.result.note("", err)
					return
				}
				r.result.note(r.platform.restore(ctx, restored, revision))
			})
			r.result.note(r.platform.move(ctx, moved))
			restoring.Wait()
		}
	}
	err := r.disturb(ctx, fmt.Sprintf("disturbed, %d/s a tenant", r.rate), floodedLimited, func() {
		operate(movedLimited)()
		testing.Wait()
	})
	if err == nil {
		err = r.disturb(ctx, "disturbed, no limits", floodedUnlimited, operate(movedUnlimited))
	}
	if err == nil {
		wait(ctx, r.phase/3)
		err = r.during(ctx, r.result.add("alone again"), r.phase, nil)
	}
	r.result.note(fmt.Sprintf("watches that began anew: %d of the restored, %d of the moved control planes",
		r.opened[restored].relists.Load(), r.opened[movedLimited].relists.Load()+r.opened[movedUnlimited].relists.Load()), nil)
	return errors.Join(err, r.result.failure())
}

// startPlanes creates each control plane's objects and starts its load. The last control planes are real kube-apiservers.
func (r *runner) startPlanes(ctx context.Context) error {
	calls, first := make([]func(context.Context, int, time.Time) error, r.planes), r.planes-r.apiServers
	kinds := make([]kind, r.planes)
	err := inParallel(ctx, "start control planes", 16, r.planes, func(i int) (err error) {
		if i = r.planes - 1 - i; i >= first { // start the kube-apiservers first, because they take longest
			server, err := startAPIServer(ctx, r.site, i, r.stores[i])
			calls[i], kinds[i] = server.call, throughAPIServer
			return err
		}
		p, err := openPlane(r.stores[i], r.compact)
		if err != nil {
			return err
		}
		r.opened[i], calls[i] = p, p.call
		if i < firstQuiet {
			kinds[i] = ofDisturbed
		}
		if err := p.fill(ctx, r.objects); err != nil {
			return fmt.Errorf("fill control plane %d: %w", i, err)
		}
		return p.watchAll(ctx, r.watches, func(due time.Time) {
			if i >= firstQuiet {
				r.current.Load().record(quietEvents, time.Since(due), nil)
			}
		})
	})
	if err != nil {
		return err
	}
	for i, call := range calls {
		if i == floodedLimited && r.platform != nil {
			kinds[i] = ofFlooded
		}
		go r.load(ctx, kinds[i], call)
	}
	return nil
}

// load makes open-loop calls: it does not wait for earlier responses, and measures latency from each call's scheduled time.
func (r *runner) load(ctx context.Context, k kind, call func(context.Context, int, time.Time) error) {
	const timeout = 5 * time.Second
	interval := time.Duration(float64(time.Second) / r.calls)
	for n, due := 10*rand.IntN(100)+rand.IntN(10), time.Now(); ; n++ {
		due = due.Add(interval/2 + rand.N(interval))
		if !wait(ctx, time.Until(due)) {
			return
		}
		in, due := r.current.Load(), due
		go func() {
			limited, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			if err := call(limited, n, due); ctx.Err() == nil {
				in.record(k, time.Since(due), err)
			}
		}()
	}
}

// disturb measures a phase in which one control plane is flooded with writes. The optional callback runs during the flood.
func (r *runner) disturb(ctx context.Context, name string, flooded int, meanwhile func()) error {
	stop, err := startFlood(ctx, r.site, fmt.Sprint("flood-", flooded), r.stores[flooded])
	if err != nil {
		return err
	}
	r.result.note(name+":", nil)
	err = r.during(ctx, r.result.add(name), r.phase, meanwhile)
	r.result.note(stop())
	return err
}

// during measures one phase. The phase lasts for the given minimum duration, or until the optional callback returns if that is later.
func (r *runner) during(ctx context.Context, p *phase, least time.Duration, meanwhile func()) error {
	runtime.GC()
	wait(ctx, time.Second) // lets the calls that the garbage collection delayed finish
	say("%s: %s", r.result.name, p.name)
	before, err := usageOf(r.servers)
	if err != nil {
		return err
	}
	var profiling sync.WaitGroup
	defer profiling.Wait()
	if r.profile != "" && r.platform != nil {
		profiling.Go(func() {
			if err := r.platform.saveProfile(ctx, fmt.Sprint("phase-", len(r.result.phases))); err != nil {
				r.result.note("", err)
			}
		})
	}
	began := time.Now()
	r.current.Store(p)
	if meanwhile != nil {
		meanwhile()
	}
	wait(ctx, least-time.Since(began))
	r.current.Store(nil)
	p.took = time.Since(began)
	if p.usage, err = usageOf(r.servers); err != nil {
		return err
	}
	p.usage.cpu -= before.cpu
	wait(ctx, r.phase/15) // waits for outstanding responses
	return nil
}

// inParallel calls do n times on the given number of goroutines, and stops at the first error.
func inParallel(ctx context.Context, what string, goroutines, n int, do func(i int) error) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var next, done atomic.Int64
	var running sync.WaitGroup
	for range goroutines {
		running.Go(func() {
			for i := int(next.Add(1)) - 1; i < n && ctx.Err() == nil; i = int(next.Add(1)) - 1 {
				if err := do(i); err != nil {
					say("%s: %v", what, err)
					fail(err)
				} else if count := int(done.Add(1)); count%25 == 0 || count == n {
					say("%s: %d of %d", what, count, n)
				}
			}
		})
	}
	running.Wait()
	return context.Cause(ctx)
}
