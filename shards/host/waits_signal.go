package host

import (
	"sync"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// raisedSignals passes signals from the apply goroutine to the checker goroutine. One commit can raise the same signal thousands of
// times, and each signal can have 100,000 waits. The apply goroutine therefore only merges signals, and never visits a wait.
type raisedSignals struct {
	// mu is locked after waits.mu, and only briefly.
	mu sync.Mutex
	// list has the signals in the order in which they were first raised. index finds a signal, without its Most field, in list.
	list  []machine.Signal
	index map[machine.Signal]int
	// checking is set while the checker goroutine runs.
	checking, closed bool
}

// add merges a signal into the list. The caller holds mu.
func (r *raisedSignals) add(s machine.Signal) {
	name := machine.Signal{Namespace: s.Namespace, Name: s.Name}
	at, known := r.index[name]
	switch {
	case !known:
		if r.index == nil {
			r.index = make(map[machine.Signal]int)
		}
		r.index[name], r.list = len(r.list), append(r.list, s)
	case s.Most == 0 || r.list[at].Most == 0: // all waits
		r.list[at].Most = 0
	default:
		r.list[at].Most += s.Most
	}
}

func (r *raisedSignals) take() (list []machine.Signal) {
	r.mu.Lock()
	defer r.mu.Unlock()
	list, r.list, r.index = r.list, nil, nil
	return list
}

// stopChecking reports whether the checker goroutine may exit, which it may not if a signal has just arrived.
func (r *raisedSignals) stopChecking() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.checking = len(r.list) > 0
	return !r.checking
}

func (r *raisedSignals) close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
}

// signal schedules checks of the waits for the given signals. It is called on the apply goroutine.
func (w *waits) signal(signals []machine.Signal) {
	if len(signals) > 0 && w.count.Load() > 0 { // a wait that is parked later has its first check later
		w.startChecking(signals...)
	}
}

// startChecking starts the checker goroutine unless it is running. A caller that passes no signals must hold mu.
func (w *waits) startChecking(signals ...machine.Signal) {
	r := &w.raised
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range signals {
		r.add(s)
	}
	if !r.checking && !r.closed {
		r.checking = true
		w.goroutines.Go(w.check)
	}
}

// queueSignalled queues the waits of the raised signals for a check. The caller holds mu.
func (w *waits) queueSignalled() {
	var left map[tenancy.NamespaceID]bool
	for _, s := range w.raised.take() {
		if s.Name != "" {
			w.recheck(w.parked[machine.Signal{Namespace: s.Namespace, Name: s.Name}], s.Most)
			continue
		}
		// A signal without a name means that the namespace has left the shard, so all of its waits are rechecked.
		if left == nil {
			left = make(map[tenancy.NamespaceID]bool)
		}
		left[s.Namespace] = true
	}
	if left == nil {
		return
	}
	for s, line := range w.parked {
		if left[s.Namespace] {
			w.recheck(line, 0)
		}
	}
}
