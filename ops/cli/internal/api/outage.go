package api

import (
	"io"
	"sync"
	"time"

	"connectrpc.com/connect"

	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// OutageLog prints one line when an outage begins, and one when it ends. It is safe for concurrent use.
type OutageLog struct {
	out io.Writer

	mu      sync.Mutex
	since   time.Time // zero unless there is an outage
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
		term.Writeln(i.out, "flotilla: interrupted, retrying:", exit.Describe(why))
	}
}

// End reports the end of the current outage, if there is one.
func (i *OutageLog) End() {
	i.mu.Lock()
	defer i.mu.Unlock()
	if !i.stopped && !i.since.IsZero() {
		term.Writef(i.out, "flotilla: resumed after %v\n", time.Since(i.since).Round(time.Second))
		i.since = time.Time{}
	}
}

// Stop disables further output.
func (i *OutageLog) Stop() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.stopped = true
}

// UnknownTimeout is how long an API key, tenant or namespace may be unknown before it is considered deleted.
const UnknownTimeout = 5 * time.Minute

// RetryPolicy decides whether to retry a call that has succeeded before, as the SDK does for watches. The zero value
// is ready to use.
type RetryPolicy struct{ unknownSince time.Time }

// ShouldRetry reports whether the call can still succeed after err.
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
