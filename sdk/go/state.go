package flotilla

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// State says whether a client can do its work.
type State struct {
	// Connected is false while the client is interrupted: for a second or longer no server could be reached, or
	// none lets it do its work, as while its tenant is suspended. It is also false while something that the program
	// has begun, such as a consumer or a registration, cannot go on because the server refuses it. A client that has
	// not called yet counts as connected.
	Connected bool
	// Since is since when that is so.
	Since time.Time
	// Err is why the client is interrupted; nil while it is connected.
	Err error
}

// State returns whether the client can do its work. That costs nothing, and suits a readiness probe:
//
//	if state := client.State(); !state.Connected {
//		http.Error(w, state.Err.Error(), http.StatusServiceUnavailable)
//	}
//
// While the client is interrupted it finds out by itself when that is over, also if nobody calls. Config.OnStateChange
// hears of each change.
func (c *Client) State() State { return c.health.present() }

const (
	// interruptedAfter is how long trouble lasts before it is told: servers start again, and leaders change.
	interruptedAfter = time.Second
	// probeFirst and probeMax bound the pauses after which a server is asked whether it can be reached again.
	probeFirst, probeMax = 100 * time.Millisecond, 5 * time.Second
	probeTimeout         = 5 * time.Second
	// troubleForgotten is how long after it was seen last a trouble is forgotten that nobody looks into any more.
	troubleForgotten = 2 * troubleOver
)

// health knows the troubles of a client. All its attempts report to it by their visitors, and what is to last reports
// the refusals that hold it up.
type health struct {
	tell   func(State)
	probe  func(context.Context) error
	closed <-chan struct{}
	// troubled says that there are troubles; it is on the way of every call.
	troubled atomic.Bool

	mu       sync.Mutex
	troubles map[any]*trouble // by what has them
	state    State
	// changed holds a token when a trouble is over.
	changed chan struct{}
}

// trouble is why something does not work.
type trouble struct {
	since, seen time.Time
	err         error
}

// What has troubles, besides everything that is to last.
type (
	connecting struct{} // which a probe finds out
	leading    struct{} // there is no leader, which only calls find out
)

func newHealth(tell func(State), probe func(context.Context) error, closed <-chan struct{}) *health {
	if tell == nil {
		tell = func(State) {}
	}
	return &health{
		tell: tell, probe: probe, closed: closed, troubles: make(map[any]*trouble), state: State{Connected: true, Since: time.Now()},
		changed: make(chan struct{}, 1),
	}
}

func (h *health) present() State {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.state
}

// attempted notes how an attempt at a server ended.
func (h *health) attempted(err error) {
	switch of := troubleOf(err); of {
	case nil:
		h.works(connecting{})
		h.works(leading{})
	case noTrouble{}:
	default:
		h.fails(of, err)
	}
}

// noTrouble is of errors that say nothing of the server.
type noTrouble struct{}

// troubleOf is what has trouble if an attempt ended with an error; nil if the server did its work.
func troubleOf(err error) any {
	told, ok := errors.AsType[*Error](err)
	if !ok {
		return nil
	}
	switch told.Reason {
	case flotillav1.Reason_REASON_NOT_LEADER, flotillav1.Reason_REASON_OUTCOME_UNKNOWN:
		return leading{}
	case flotillav1.Reason_REASON_SHUTTING_DOWN, flotillav1.Reason_REASON_TENANT_SUSPENDED, flotillav1.Reason_REASON_UNAUTHENTICATED,
		flotillav1.Reason_REASON_TENANT_NOT_FOUND:
		return connecting{}
	case flotillav1.Reason_REASON_UNSPECIFIED:
		switch {
		case errors.Is(err, context.Canceled), errors.Is(err, ErrClosed), errors.Is(err, errHeldBack), told.Code == connect.CodeResourceExhausted:
			return noTrouble{}
		case connectionLost(told), told.mistake, told.Code == connect.CodeDeadlineExceeded, told.Code == connect.CodeUnauthenticated, told.Code == connect.CodePermissionDenied:
			return connecting{}
		}
		return nil
	default:
		return nil
	}
}

// fails notes trouble.
func (h *health) fails(of any, err error) {
	if h == nil { // of a part that is tested alone
		return
	}
	now := time.Now()
	h.mu.Lock()
	defer h.mu.Unlock()
	if known := h.troubles[of]; known != nil {
		known.seen, known.err = now, err
		return
	}
	h.troubles[of] = &trouble{since: now, seen: now, err: err}
	if !h.troubled.Swap(true) {
		go h.watch()
	}
}

// works notes that something has no trouble any more.
func (h *health) works(of any) {
	if h == nil || !h.troubled.Load() {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.troubles[of] == nil {
		return
	}
	delete(h.troubles, of)
	select {
	case h.changed <- struct{}{}:
	default:
	}
}

// watch tells of changes until there is no trouble any more.
func (h *health) watch() {
	ctx, cancel := context.WithCancel(context.Background()) //nolint:forbidigo // it outlives the call that had trouble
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
	bound := probeFirst
	next := time.Now().Add(bound/2 + jitter(bound/2))
	// One probe comes just before the trouble would be reported, so that the backoff does not make a short outage look long.
	beforeReport := time.Now().Add(interruptedAfter - probeFirst - jitter(probeFirst))
	for {
		state, changed, wait := h.judge()
		if changed {
			h.tell(state)
			continue // it may have taken a while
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
		h.ask(ctx)
		bound = min(2*bound, probeMax)
		next = time.Now().Add(bound/2 + jitter(bound/2))
		if time.Now().Before(beforeReport) && next.After(beforeReport) {
			next = beforeReport
		}
	}
}

// ask finds out whether the server can be reached, if that is the trouble.
func (h *health) ask(ctx context.Context) {
	h.mu.Lock()
	asks := h.troubles[connecting{}] != nil
	h.mu.Unlock()
	if !asks {
		return
	}
	limited, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	err := h.probe(limited)
	switch of := troubleOf(err); {
	case ctx.Err() != nil:
	case of == nil, of == leading{}:
		h.works(connecting{})
	default:
		h.fails(connecting{}, err)
	}
}

// judge returns the present state, whether it is a new one, and after which time it may be another one; less than 0 if
// there is no trouble: then nobody watches any more.
func (h *health) judge() (state State, changed bool, wait time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	var oldest *trouble
	for of, t := range h.troubles {
		if now.Sub(t.seen) > troubleForgotten {
			delete(h.troubles, of)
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
		h.troubled.Store(false)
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
