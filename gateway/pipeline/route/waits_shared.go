package route

import (
	"errors"

	"github.com/flotillakv/flotilla/gateway/pipeline/shared"
	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
)

// backlogBytesMax is the size of a stream's unsent results from which its client counts as slow. Its waits then get no
// results from copies until it has caught up, so that their changes are merged.
const backlogBytesMax = 16 << 10

func hasNoBacklog(l unread.Load) bool { return l.UnsentBytes < backlogBytesMax }

// woken is called on the goroutine of a wait's copy. It delivers a result at once if it can. Otherwise, it leaves the wait to a
// goroutine of the stream, so that a slow or throttled client delays nobody else.
func (w *Waits) woken(wait *openWait, watcher *shared.Watcher) {
	w.mu.Lock()
	skip := wait.serving || !w.usesCopy(wait)
	wait.watcher, wait.serving, wait.wokenAgain = watcher, true, wait.serving
	w.mu.Unlock()
	if !skip {
		w.serve(wait, watcher, false)
	}
}

// usesCopy reports whether a wait is still served by its copy. The caller holds mu.
func (w *Waits) usesCopy(wait *openWait) bool { return w.open[wait.id] == wait && wait.atShard == nil }

// serve delivers a wait's next result, if there is one. It delays the wait if it must be served again.
func (w *Waits) serve(wait *openWait, watcher *shared.Watcher, mayBlock bool) {
	done := w.deliver(wait, watcher, mayBlock)
	w.mu.Lock()
	defer w.mu.Unlock()
	if wait.serving = !done || wait.wokenAgain; !wait.serving || !w.usesCopy(wait) {
		return
	}
	wait.delayed = w.delayed.PushBack(wait)
	if !w.servingDelayed {
		w.servingDelayed = true
		go w.serveDelayed()
	}
}

// serveDelayed serves the delayed waits in order, until there are none.
func (w *Waits) serveDelayed() {
	for {
		w.mu.Lock()
		first := w.delayed.Front()
		if w.servingDelayed = first != nil; first == nil {
			w.mu.Unlock()
			return
		}
		wait, _ := first.Value.(*openWait)
		w.endDelay(wait)
		wait.wokenAgain = false
		watcher := wait.watcher
		w.mu.Unlock()
		w.serve(wait, watcher, true)
	}
}

// endDelay removes a wait from the delayed ones, if it is among them. The caller holds mu.
func (w *Waits) endDelay(wait *openWait) {
	if wait.delayed != nil {
		w.delayed.Remove(wait.delayed)
		wait.delayed = nil
	}
}

// deliver sends a wait's next result, if there is one. It returns false if that requires blocking, and mayBlock is false.
func (w *Waits) deliver(wait *openWait, watcher *shared.Watcher, mayBlock bool) bool {
	if !mayBlock && w.results.UnsentBytes() >= backlogBytesMax {
		return false
	}
	response, err := w.next(wait, watcher, mayBlock)
	switch {
	case errors.Is(err, errThrottled):
		return false
	case w.ctx.Err() != nil: // the stream is being closed
	case errors.Is(err, shared.ErrBypass):
		watcher.Close()
		if wait.call, err = wait.op.Call(wait.request); err != nil { // the request has the version that was last sent
			w.finish(wait, nil, err)
		} else {
			w.beginAtShard(wait)
		}
	case err != nil:
		w.finish(wait, nil, err)
	case response == nil:
	case wait.follow:
		watcher.Follow(response)
		w.account(wait, response.Answer, nil)
		wait.tally, wait.counted = tally{}, wait.counted.Paid(0) // further results are not further requests
		if !w.emit(wait.id, wait.op.Packed(response.Answer), true, nil) {
			w.end(wait)
		}
	default:
		w.finish(wait, response.Answer, nil)
	}
	return true
}

func (w *Waits) next(wait *openWait, watcher *shared.Watcher, mayBlock bool) (*shared.Response, error) {
	if mayBlock {
		if err := w.results.Wait(w.ctx, hasNoBacklog); err != nil {
			return nil, err
		}
	}
	return w.exec.nextPaid(w.ctx, &wait.admitted, watcher, mayBlock)
}
