package api

import (
	"context"
	"io"
	"sync"
	"time"

	"connectrpc.com/connect"

	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// OutageLog prints one line when a command is interrupted, and one when it goes on. Safe for concurrent use.
type OutageLog struct {
	out io.Writer

	mu      sync.Mutex
	since   time.Time // zero while the command works
	stopped bool
}

// LogOutages reports the outages of the clients that o creates from now on. The caller must call Stop.
func (o *ClientOptions) LogOutages() *OutageLog {
	log := &OutageLog{out: o.env.Err}
	o.onStateChange = func(state flotilla.State) {
		if state.Connected {
			log.End()
		} else {
			log.Begin(state.Since, state.Err)
		}
	}
	return log
}

// Begin reports the start of an outage, unless one is already in progress.
func (i *OutageLog) Begin(since time.Time, why error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if !i.stopped && i.since.IsZero() {
		i.since = since
		term.Writeln(i.out, "flotilla: interrupted, and trying again:", exit.Describe(why))
	}
}

// End reports the end of the current outage, if there is one.
func (i *OutageLog) End() {
	i.mu.Lock()
	defer i.mu.Unlock()
	if !i.stopped && !i.since.IsZero() {
		term.Writef(i.out, "flotilla: going on after %v\n", time.Since(i.since).Round(time.Second))
		i.since = time.Time{}
	}
}

// Stop prints nothing from now on.
func (i *OutageLog) Stop() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.stopped = true
}

// UnknownTimeout is for how long an API key, a tenant or a namespace may be unknown until it is taken to be gone.
const UnknownTimeout = 5 * time.Minute

// RetryPolicy decides whether to repeat a call that has worked before, as the SDK does for watches. The zero value has seen
// no failure.
type RetryPolicy struct{ unknownSince time.Time }

// ShouldRetry reports whether the call may yet succeed after an error.
func (p *RetryPolicy) ShouldRetry(err error) bool {
	code, fromAPI := exit.APICode(err)
	if code != connect.CodeUnauthenticated && code != connect.CodeNotFound {
		p.unknownSince = time.Time{}
		return fromAPI && code != connect.CodeInvalidArgument
	}
	if p.unknownSince.IsZero() {
		p.unknownSince = time.Now()
	}
	return time.Since(p.unknownSince) <= UnknownTimeout
}

// Sleep returns false if the context ends first.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
