package shared

import (
	"context"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// A Watcher is one request that a copy serves. Its methods other than Close must not be called concurrently, or before the first
// call of Caller.Wake.
type Watcher struct {
	copy    *sharedCopy
	request proto.Message
	waits   bool
	wake    func(*Watcher)
	// checked is the version of a service up to which no change concerns the watcher. It is 0 if that is the request's version.
	checked uint64

	bypassed, closed atomic.Bool
}

// Next returns the response to the watcher's request, or nil if it must keep waiting. It fails with ErrBypass.
func (w *Watcher) Next(ctx context.Context) (*Response, error) {
	c := w.copy
	c.contentMu.Lock()
	defer c.contentMu.Unlock()
	switch {
	case w.bypassed.Load():
		return nil, ErrBypass
	case w.waits && !c.state.ready(w):
		return nil, nil //nolint:nilnil // see Next
	}
	p, err := c.state.plan(w.request)
	if err != nil {
		return nil, err
	}
	return c.response(ctx, p)
}

// CanFollow reports whether the request can stay open after a response. See Follow.
func CanFollow(request proto.Message) bool {
	r, ok := request.(*flotillav1.ResolveServiceRequest)
	return ok && r.GetAcceptChanges()
}

// Follow records in the request that its client has a response, so that the watcher waits for the change after it.
func (w *Watcher) Follow(sent *Response) {
	if r, ok := w.request.(*flotillav1.ResolveServiceRequest); ok {
		r.KnownVersion, w.checked = &sent.version, 0
	}
}

// Close removes the watcher. It may be called more than once.
func (w *Watcher) Close() {
	if !w.closed.Swap(true) {
		w.copy.remove(w)
	}
}
