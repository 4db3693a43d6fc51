package watch

import (
	"context"
	"slices"
)

// A Throttle limits the rate of a stream's events, in bytes of keys and values.
//
// A throttled watch behaves like one whose client is slow: its events stay in its buffer or in the history. It holds nothing
// that counts as being sent (W4), so other watches continue, even on the same stream.
type Throttle interface {
	// Try charges bytes if they may be sent now. It must not block or call the stream.
	Try(bytes int) bool
	// Wait charges bytes once they may be sent. It fails only if ctx is done.
	Wait(ctx context.Context, bytes int) error
}

func (w *watcher) bytesOf(events []*Event) (bytes int) {
	for _, e := range events {
		bytes += e.Bytes(w.prevKV)
	}
	return bytes
}

// affords reports whether a watch may send events now. If not, the watch becomes ready once it may. It needs mu.
func (s *Stream) affords(w *watcher, events []*Event) bool {
	return s.cfg.Throttle == nil || s.pay(w, w.bytesOf(events))
}

// affordsPrevious is affords for the previous values that were loaded for a response.
func (s *Stream) affordsPrevious(w *watcher, a *Answer, loaded []*Event) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cfg.Throttle == nil || w.ended {
		return true
	}
	more := w.bytesOf(loaded) - a.paid
	if !s.pay(w, more) {
		return false
	}
	w.paid -= more
	return true
}

// pay raises w.paid to at least bytes, or queues the watch. It needs mu.
func (s *Stream) pay(w *watcher, bytes int) bool {
	if missing := bytes - w.paid; missing > 0 && !s.cfg.Throttle.Try(missing) {
		w.unpaid = missing
		s.throttled = append(s.throttled, w)
		return false
	}
	w.paid = max(w.paid, bytes)
	return true
}

// payThrottled starts to wait for the first throttled watch, unless that is in progress. A stream therefore has at most one
// waiting goroutine. It exits when the watch ends, because ctx may belong to a single call of Next.
func (s *Stream) payThrottled(ctx context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.throttled) == 0 || s.stopPaying != nil {
		return
	}
	w, bytes := s.throttled[0], s.throttled[0].unpaid
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	s.stopPaying = cancel
	go func() {
		defer cancel()
		_ = s.cfg.Throttle.Wait(ctx, bytes) // it fails only if the watch has ended

		s.mu.Lock()
		defer s.mu.Unlock()
		s.stopPaying = nil
		w.paid += bytes
		s.leaveThrottled(w)
		s.makeReady(w)
		s.signal()
	}()
}

// leaveThrottled removes a watch from the throttled watches, if it is among them. It needs mu.
func (s *Stream) leaveThrottled(w *watcher) {
	if w.unpaid == 0 {
		return
	}
	w.unpaid = 0
	i := slices.Index(s.throttled, w)
	if i == 0 && s.stopPaying != nil {
		s.stopPaying()
	}
	s.throttled = slices.Delete(s.throttled, i, i+1)
}

// repeatProgress reports the last revision of a throttled watch again, so that clients and proxies keep the stream open. It
// returns false if the watch is not throttled or has no such revision.
func (s *Stream) repeatProgress(w *watcher) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w.unpaid == 0 || w.next.sub != 0 || w.sent < max(w.seen, 1) {
		return false
	}
	s.answers = append(s.answers, Answer{WatchID: w.id, Revision: w.sent, Latest: w.sent})
	return true
}
