package watchers

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

const (
	serviceName, documentName = "orders", "routes"
	// An instance's port is firstPort plus its number.
	firstPort = 10_000
	// startersMax is how many instances or watchers start at the same time.
	startersMax = 32
	// settleTime lets the server finish the work of the setup, and refills the tenant's burst.
	settleTime = 5 * time.Second
	patience   = 2 * time.Minute
)

// A system is a server with the clients of one fleet.
type system interface {
	// register adds an instance with its own lease.
	register(ctx context.Context, number int) (deregister func(context.Context) error, err error)
	// watchService calls ready when a new process has the service, and removed for each of the first instances that goes. It
	// returns when ctx is done.
	watchService(ctx context.Context, ready func(), removed func(number int)) error
	publish(ctx context.Context, body []byte) error
	// watchDocument calls received with each version that a new process gets, until ctx is done.
	watchDocument(ctx context.Context, received func(body []byte)) error
	// rejections returns how many requests the rate limits have rejected in the last minute.
	rejections(ctx context.Context) (uint64, error)
}

// A fleet is a running server and its watchers.
type fleet struct {
	system
	side     *harness.Side
	progress *harness.Progress
	ctx      context.Context //nolint:containedctx // ends the watchers, and fails with the first of them
	cancel   context.CancelCauseFunc
	running  sync.WaitGroup
	// received counts the bytes that the watchers have read from their connections.
	received atomic.Int64
}

// withFleet starts Flotilla, or the server that it is compared with, and stops it after measure.
func (b *Scenario) withFleet(ctx context.Context, name string, other bool, measure func(*fleet) error) (err error) {
	f := &fleet{progress: b.Progress}
	if other {
		f.side, err = b.MakeOther(name + "-other")
	} else {
		f.side, err = b.MakeFlotilla(name)
	}
	if err != nil {
		return err
	}
	defer f.side.Discard()
	f.ctx, f.cancel = context.WithCancelCause(ctx)
	defer f.running.Wait()
	defer f.cancel(nil)
	connect := newEtcd
	if !other || b.Opts.BeforePath != "" {
		connect, f.side.Server.Args = newFlotilla, append(f.side.Server.Args, "--plan", "standard")
	}
	if _, err := f.side.Server.Start(ctx); err != nil {
		return err
	}
	if f.system, err = connect(f); err != nil {
		return err
	}
	return measure(f)
}

// atEnd closes a client when the fleet ends.
func (f *fleet) atEnd(closeClient func() error) {
	f.running.Go(func() {
		<-f.ctx.Done()
		_ = closeClient() // the server stops too
	})
}

// each calls do for the numbers below count, a few at a time.
func (f *fleet) each(what string, count int, do func(int) error) error {
	f.progress.Begin(f.side.Name+": start", count, what)
	defer f.progress.End()
	var next atomic.Int64
	var starting sync.WaitGroup
	for range startersMax {
		starting.Go(func() {
			for i := int(next.Add(1)) - 1; i < count && f.ctx.Err() == nil; i = int(next.Add(1)) - 1 {
				if err := do(i); err != nil {
					f.cancel(err)
				}
				f.progress.Add(1)
			}
		})
	}
	starting.Wait()
	return context.Cause(f.ctx)
}

// registerAll registers instances, and returns the functions that deregister them.
func (f *fleet) registerAll(count int) ([]func(context.Context) error, error) {
	all := make([]func(context.Context) error, count)
	return all, f.each("instances", count, func(i int) (err error) {
		all[i], err = f.register(f.ctx, i)
		return err
	})
}

// startWatchers runs watchers until the fleet ends, and returns when each has called ready.
func (f *fleet) startWatchers(count int, watch func(i int, ready func()) error) error {
	return f.each("watchers", count, func(i int) error {
		ready := make(chan struct{})
		f.running.Go(func() {
			if err := watch(i, sync.OnceFunc(func() { close(ready) })); f.ctx.Err() == nil {
				f.cancel(fmt.Errorf("a watcher has stopped: %w", err))
			}
		})
		select {
		case <-ready:
		case <-f.ctx.Done():
		}
		return nil
	})
}

// until polls a condition.
func (f *fleet) until(what string, done func() bool) error {
	for began := time.Now(); !done(); {
		if time.Since(began) > patience {
			return errors.New("timed out waiting for " + what)
		}
		if harness.Wait(f.ctx, 2*time.Millisecond) != nil {
			return context.Cause(f.ctx)
		}
	}
	return nil
}

// A cost is what the server and the watchers have used during a measurement.
type cost struct {
	cpu, took time.Duration
	bytes     int64
	memory    harness.Memory
}

func (f *fleet) measure(do func() error) (cost, error) {
	before, err := f.side.Server.Usage()
	if err != nil {
		return cost{}, err
	}
	began, received := time.Now(), f.received.Load()
	if err := do(); err != nil {
		return cost{}, err
	}
	took, bytes := time.Since(began), f.received.Load()-received
	after, err := f.side.Server.Usage()
	return cost{after.CPU - before.CPU, took, bytes, after.Memory}, err
}

// dial opens the connection of a watcher.
func (f *fleet) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return countedConn{conn, &f.received}, nil
}

type countedConn struct {
	net.Conn
	received *atomic.Int64
}

// Read implements net.Conn.
func (c countedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.received.Add(int64(n))
	return n, err
}
