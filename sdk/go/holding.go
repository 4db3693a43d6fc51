package flotilla

import (
	"context"
	"slices"
	"sync"
)

// A holding tracks ownership of a resource, such as a lease or lock, until it is lost or released.
type holding struct {
	// lost is closed when ownership ends.
	lost chan struct{}

	mu    sync.Mutex
	ended bool
	err   error
	// then lists the callbacks to run when ownership ends.
	then []*func(error)
}

func newHolding() *holding { return &holding{lost: make(chan struct{})} }

// reason returns why the resource was lost, or nil if it is held or was released.
func (h *holding) reason() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.err
}

// over reports whether ownership has ended.
func (h *holding) over() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.ended
}

// end ends ownership and notifies waiters. Only the first call has an effect.
func (h *holding) end(err error) {
	h.mu.Lock()
	if h.ended {
		h.mu.Unlock()
		return
	}
	h.ended, h.err = true, err
	close(h.lost)
	then := h.then
	h.then = nil
	h.mu.Unlock()
	for _, do := range then {
		(*do)(err)
	}
}

// onEnd registers a callback, which must not block. forget unregisters it.
func (h *holding) onEnd(do func(error)) (forget func()) {
	h.mu.Lock()
	if h.ended {
		h.mu.Unlock()
		do(h.err)
		return func() {}
	}
	defer h.mu.Unlock()
	h.then = append(h.then, &do)
	return func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.then = slices.DeleteFunc(h.then, func(other *func(error)) bool { return other == &do })
	}
}

// context returns a context that is canceled when ownership ends, with the reason as its cause.
func (h *holding) context(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	forget := h.onEnd(cancel)
	return ctx, func() {
		forget()
		cancel(nil)
	}
}
