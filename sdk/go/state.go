package flotilla

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/sdk/go/internal/pacing"
)

// State is a client's connection state.
type State struct {
	// Connected is false if, for at least a second, no server has been reachable or has accepted the client (for
	// example, because its tenant is suspended). It is also false while the server rejects a long-running
	// operation, such as a consumer or registration. A new client counts as connected.
	Connected bool
	// Since is when this state began.
	Since time.Time
	// Err is why the client is disconnected, or nil.
	Err error
}

// State returns the connection state without contacting the server, so it suits readiness probes:
//
//	if state := client.State(); !state.Connected {
//		http.Error(w, state.Err.Error(), http.StatusServiceUnavailable)
//	}
//
// A disconnected client probes the server in the background. Use Config.OnStateChange to observe changes.
func (c *Client) State() State { return c.health.current() }

const (
	// interruptedAfter delays reporting a failure, to hide restarts and leader changes.
	interruptedAfter = time.Second
	// probeFirst and probeMax bound the backoff between probes.
	probeFirst, probeMax = 100 * time.Millisecond, 5 * time.Second
	probeTimeout         = 5 * time.Second
	// failureExpiry is the time after which a failure that has not recurred is dropped.
	failureExpiry = 2 * backoffResetAfter
)

// health derives the client's State from the failures that attempt trackers and retry loops report.
type health struct {
	onChange func(State)
	probe    func(context.Context) error
	closed   <-chan struct{}
	// passive disables watch. The state is then evaluated when it is read.
	passive bool
	// failing lets calls skip mu when there are no failures.
	failing atomic.Bool

	mu       sync.Mutex
	failures map[any]*ongoingFailure // by source
	state    State
	// changed is signaled when a failure clears.
	changed chan struct{}
}

// ongoingFailure is an ongoing error from one source.
type ongoingFailure struct {
	since, seen time.Time
	err         error
}

// The failure sources other than retry loops.
type (
	connecting struct{} // cleared by a probe or a successful call
	leading    struct{} // no leader; probes cannot clear it
)

func newHealth(onChange func(State), probe func(context.Context) error, closed <-chan struct{}) *health {
	if onChange == nil {
		onChange = func(State) {}
	}
	return &health{
		onChange: onChange, probe: probe, closed: closed, failures: make(map[any]*ongoingFailure), state: State{Connected: true, Since: time.Now()},
		changed: make(chan struct{}, 1),
	}
}

func (h *health) current() State {
	if h.passive {
		h.evaluate()
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.state
}

// attempted records an attempt's outcome.
func (h *health) attempted(err error) {
	switch of := failureSource(err); of {
	case nil:
		h.works(connecting{})
		h.works(leading{})
	case inconclusive{}:
	default:
		h.fails(of, err)
	}
}

// inconclusive classifies errors that say nothing about the server.
type inconclusive struct{}

// failureSource returns the failure source for err, or nil if the server is working.
func failureSource(err error) any {
	apiErr, ok := errors.AsType[*Error](err)
	if !ok {
		return nil
	}
	switch apiErr.Reason {
	case flotillav1.Reason_REASON_NOT_LEADER, flotillav1.Reason_REASON_OUTCOME_UNKNOWN:
		return leading{}
	case flotillav1.Reason_REASON_SHUTTING_DOWN, flotillav1.Reason_REASON_TENANT_SUSPENDED, flotillav1.Reason_REASON_UNAUTHENTICATED,
		flotillav1.Reason_REASON_TENANT_NOT_FOUND, flotillav1.Reason_REASON_ADDRESS_NOT_ALLOWED:
		return connecting{}
	case flotillav1.Reason_REASON_UNSPECIFIED:
		switch {
		case errors.Is(err, context.Canceled), errors.Is(err, ErrClosed), errors.Is(err, errStreamsBlocked), apiErr.Code == connect.CodeResourceExhausted:
			return inconclusive{}
		case connectionLost(apiErr), apiErr.misconfigured, apiErr.Code == connect.CodeDeadlineExceeded, apiErr.Code == connect.CodeUnauthenticated, apiErr.Code == connect.CodePermissionDenied:
			return connecting{}
		}
		return nil
	default:
		return nil
	}
}

// fails records a failure.
func (h *health) fails(of any, err error) {
	if h == nil { // in unit tests
		return
	}
	now := time.Now()
	h.mu.Lock()
	defer h.mu.Unlock()
	if known := h.failures[of]; known != nil {
		known.seen, known.err = now, err
		return
	}
	h.failures[of] = &ongoingFailure{since: now, seen: now, err: err}
	if !h.failing.Swap(true) && !h.passive {
		go h.watch()
	}
}

// works clears a source's failure.
func (h *health) works(of any) {
	if h == nil || !h.failing.Load() {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.failures[of] == nil {
		return
	}
	delete(h.failures, of)
	select {
	case h.changed <- struct{}{}:
	default:
	}
}

// watch probes the server and reports state changes until all failures have cleared.
func (h *health) watch() {
	ctx, cancel := context.WithCancel(context.Background()) //nolint:forbidigo // it outlives the failed call
	defer cancel()
	go func() {
		select {
		case <-h.closed:
			cancel()
		case <-ctx.Done():
		}
	}()
	timer := time.NewTimer(0)
	defer timer.Stop()
	delays, probes := pacing.Backoff{First: probeFirst, Max: probeMax}, 0
	next := time.Now().Add(pacing.EqualJitter(delays.First))
	// One probe comes just before the trouble would be reported, so that the backoff does not make a short outage look long.
	beforeReport := time.Now().Add(interruptedAfter - probeFirst - pacing.FullJitter(probeFirst))
	for {
		state, changed, wait := h.evaluate()
		if changed {
			h.onChange(state)
			continue // the callback may have been slow
		}
		if wait < 0 {
			return
		}
		timer.Reset(min(wait, time.Until(next)))
		select {
		case <-h.changed:
			continue
		case <-timer.C:
		case <-ctx.Done():
			return
		}
		if time.Now().Before(next) {
			continue
		}
		h.probeIfDown(ctx)
		probes++
		next = time.Now().Add(pacing.EqualJitter(delays.Delay(probes)))
		if time.Now().Before(beforeReport) && next.After(beforeReport) {
			next = beforeReport
		}
	}
}

// probeIfDown probes the server if there is a connection failure.
func (h *health) probeIfDown(ctx context.Context) {
	h.mu.Lock()
	asks := h.failures[connecting{}] != nil
	h.mu.Unlock()
	if !asks {
		return
	}
	limited, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	err := h.probe(limited)
	switch of := failureSource(err); {
	case ctx.Err() != nil:
	case of == nil, of == leading{}:
		h.works(connecting{})
	default:
		h.fails(connecting{}, err)
	}
}

// evaluate updates the state, and returns the time until the next check. A negative wait stops watch.
func (h *health) evaluate() (state State, changed bool, wait time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	var oldest *ongoingFailure
	for of, t := range h.failures {
		if now.Sub(t.seen) > failureExpiry {
			delete(h.failures, of)
		} else if oldest == nil || t.since.Before(oldest.since) {
			oldest = t
		}
	}
	select {
	case <-h.closed:
		return h.state, false, -1
	default:
	}
	wait = interruptedAfter
	switch {
	case oldest == nil && !h.state.Connected:
		h.state, changed = State{Connected: true, Since: now}, true
	case oldest == nil:
		h.failing.Store(false)
		wait = -1
	case now.Sub(oldest.since) < interruptedAfter:
		wait = interruptedAfter - now.Sub(oldest.since)
	case h.state.Connected:
		h.state, changed = State{Since: oldest.since, Err: oldest.err}, true
	default:
		h.state.Err = oldest.err
	}
	return h.state, changed, wait
}
