package config

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/pflag"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/clients/render"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const (
	restartHoldDefault = 5 * time.Second
	// readyEvery is the pause between two runs of --ready.
	readyEvery = time.Second
	// restartReleaseMax is how long releasing the lock may take. After that it expires with its lease.
	restartReleaseMax = 2 * time.Second
)

// restartFlags keep the instances of `flotilla config run` from applying a change at the same time.
type restartFlags struct {
	splay, hold     time.Duration
	lockName, ready string
}

func (o *restartFlags) bind(f *pflag.FlagSet) {
	f.DurationVar(&o.splay, "splay", 0, "wait a random time, up to this long, before applying a change")
	f.StringVar(&o.lockName, "restart-lock", "", "hold this lock while applying a change, so that instances restart one at a time")
	f.DurationVar(&o.hold, "restart-hold", restartHoldDefault, "with --restart-lock: keep the lock for this long after the restart")
	f.StringVar(&o.ready, "ready", "", "with --restart-lock: after --restart-hold, keep the lock until this shell command succeeds")
	config.OnCommandLine(f, "splay", "restart-lock", "restart-hold", "ready")
}

func (o *restartFlags) validate() error {
	switch {
	case o.splay < 0 || o.hold < 0:
		return errors.New("--splay and --restart-hold cannot be negative")
	case o.lockName == "" && (o.ready != "" || o.hold != restartHoldDefault):
		return errors.New("--ready and --restart-hold require --restart-lock")
	}
	return nil
}

// A restartGate decides when an instance may apply a change, and holds the restart lock until the program is ready again.
// One goroutine at a time calls its methods.
type restartGate struct {
	restartFlags

	env     *term.Env
	locks   *flotilla.Locks
	timeout time.Duration // limits one run of --ready

	lock *flotilla.Lock
	// unready is set from a restart until the program is ready. Any goroutine may read it.
	unready atomic.Bool
	// stopWaiting cancels the wait for readiness.
	stopWaiting context.CancelFunc
	waiting     sync.WaitGroup
}

// enter returns when a change may be applied. An instance that still has the lock does not wait, so a fix can replace a version that
// never became ready.
func (g *restartGate) enter(ctx context.Context) (err error) {
	g.pause()
	if g.lock != nil && g.lock.Err() == nil {
		return nil
	}
	if g.splay > 0 && !pacing.Sleep(ctx, rand.N(g.splay)) { //nolint:gosec // it only spreads restarts
		return ctx.Err()
	}
	if g.lockName == "" {
		return nil
	}
	g.lock, err = g.locks.TryAcquire(ctx, g.lockName, nil)
	if errors.Is(err, flotilla.ErrLockHeld) {
		g.env.Notef("waiting for the restart lock %q", g.lockName)
		g.lock, err = g.locks.Acquire(ctx, g.lockName, nil)
	}
	if err != nil {
		return fmt.Errorf("acquire the restart lock %q: %w", g.lockName, err)
	}
	return nil
}

// leave releases the lock in the background, once the program is ready. applied says that it was just restarted or signaled.
func (g *restartGate) leave(ctx context.Context, applied bool, variables []string) {
	if g.lock == nil {
		return
	}
	if applied {
		g.unready.Store(true)
	}
	ctx, g.stopWaiting = context.WithCancel(ctx)
	g.waiting.Go(func() {
		if !g.unready.Load() || g.awaitReady(ctx, variables) {
			g.release(ctx)
		}
	})
}

// awaitReady returns false if ctx is canceled first.
func (g *restartGate) awaitReady(ctx context.Context, variables []string) bool {
	for pause, reported := g.hold, false; pacing.Sleep(ctx, pause); pause = readyEvery {
		if g.ready == "" {
			return true
		}
		err := render.Check(ctx, g.ready, "", variables, g.timeout)
		if err == nil {
			return true
		}
		if !reported && ctx.Err() == nil {
			g.env.Notef("keeping the restart lock until the command is ready: %s", exit.Describe(err))
			reported = true
		}
	}
	return false
}

// pause stops the wait for the program, and keeps the lock. No run of --ready is left when it returns.
func (g *restartGate) pause() {
	if g.stopWaiting != nil {
		g.stopWaiting()
	}
	g.waiting.Wait()
}

func (g *restartGate) release(ctx context.Context) {
	if g.lock != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), restartReleaseMax)
		defer cancel()
		_ = g.lock.Release(ctx) // on failure, the lock expires
	}
	g.lock = nil
	g.unready.Store(false)
}
