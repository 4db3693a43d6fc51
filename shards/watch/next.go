package watch

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

// errStreamClosed is the error that ends a stream when Close is called.
var errStreamClosed = errors.New("the stream of watches is closed")

const (
	// answersMax limits the number of responses that one call of Next returns, and nextBytesMax limits their total size.
	answersMax   = 64
	nextBytesMax = 512 << 10
)

// Next waits for responses and appends them to dst. The responses of each watch are in order. Only one goroutine may call Next.
// The returned responses count toward the tenant's in-flight limit until the next call to Next or Close.
//
// Next returns ctx's error if ctx is done. After End was called, Next first returns the remaining responses, and then the error
// that was passed to End.
func (s *Stream) Next(ctx context.Context, dst []Answer) ([]Answer, error) {
	had := len(dst)
	s.wasSent()
	for {
		var history *watcher
		var err error
		dst, history, err = s.gather(dst, had)
		if err != nil {
			return dst, err
		}

		if history != nil {
			dst = s.readHistory(ctx, history, dst)
		}
		for i := had; i < len(dst); i++ {
			if !s.complete(&dst[i]) {
				dst = dst[:i] // only the last response can be dropped by complete
			}
		}

		s.payThrottled(ctx)
		if dst, err = s.validate(ctx, dst, had); err != nil {
			return dst, err
		}
		if len(dst) > had {
			s.noteActivity()
			return dst, nil
		}
		if history != nil {
			if err := ctx.Err(); err != nil {
				return dst, fmt.Errorf("wait for events: %w", context.Cause(ctx))
			}

			continue
		}
		if err := s.wait(ctx); err != nil {
			return dst, err
		}
	}
}

// gather appends the available responses to dst: first the queued responses, and then the events of the ready watches,
// round-robin. If the next watch has to read history, gather returns that watch so that the caller can read without the lock.
func (s *Stream) gather(dst []Answer, had int) (_ []Answer, history *watcher, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	dst = s.giveAnswers(dst)
	if s.full() {
		return dst, nil, nil
	}

	bytes := 0
	for s.chooseNext() && len(dst)-had < answersMax && bytes < nextBytesMax {
		w := s.ready[0]
		if w.readsHistory() && !w.ended && len(dst) > had {
			break // reading history is slow, so return the available responses first
		}
		s.ready[0] = nil
		s.ready = s.ready[1:]
		w.queued = false
		if w.ended || w.unpaid > 0 {
			continue
		}
		if w.readsHistory() {
			return dst, w, nil
		}
		var taken int
		dst, taken = s.takeFrom(w, dst)
		bytes += taken
		if taken > 0 && dst[len(dst)-1].lacksPrevious() {
			// If the previous values turn out to be too large, Stream.complete gives some of the events back to the watch. It can
			// do that only for the last response in dst, so stop gathering here.
			w.mayGiveBack, dst[len(dst)-1].incomplete = true, true
			break
		}
		if taken > 0 && (w == s.midRevision || w.contiguous && dst[len(dst)-1].Fragment) {
			break // Stream.complete must first update midRevision
		}
	}

	if len(dst) == had && len(s.ready) == 0 {
		if s.ended == nil && len(s.watches)+len(s.relayed)+s.expected == 0 {
			return dst, nil, s.endsWith
		}
		return dst, nil, s.ended
	}
	return dst, nil, nil
}

// takeFrom appends a live watch's next responses to dst. Only the last of these responses can contain events. The caller must
// hold mu.
func (s *Stream) takeFrom(w *watcher, dst []Answer) (_ []Answer, bytes int) {
	dst = s.appendProgress(w, dst)
	defer func() {
		if w.behind || len(w.buffer) > 0 || w.asked() {
			s.makeReady(w)
		}
	}()
	events := w.peek()
	if events = slices.Clip(events[:s.deliverable(w, events)]); len(events) > 0 && s.affords(w, events) {
		w.take(events)
		last := events[len(events)-1].Revision
		a := s.eventsAnswer(w, events)
		a.Revision, a.Fragment = last, w.splits(events)
		if w.sent = last; a.Fragment {
			w.sent--
		}
		for _, e := range events {
			bytes += e.answerBytes(w.prevKV)
		}
		s.charge(&a)
		return append(dst, a), bytes
	}
	return dst, bytes
}

// eventsAnswer builds a response from events. The bytes that the throttle has already charged to the watch for these events are
// transferred to the response. The caller must hold mu.
func (s *Stream) eventsAnswer(w *watcher, events []*Event) Answer {
	paid := min(w.paid, w.bytesOf(events))
	w.paid, w.reported = w.paid-paid, true
	return Answer{WatchID: w.id, PrevKV: w.prevKV, Events: events, source: w, paid: paid}
}

// readHistory reads a page of history for a watch, and appends its events.
func (s *Stream) readHistory(ctx context.Context, w *watcher, dst []Answer) []Answer {
	if !s.account.sending.startReadingUnless(ctx.Done()) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.makeReady(w)
		return dst
	}
	var p page
	defer func(began time.Time, had int, sending *sending) {
		sending.endReadingPage(began, p.scanned > pageEventsMax && len(dst) == had)
	}(time.Now(), len(dst), &s.account.sending)

	s.mu.Lock()
	from, to := w.readFrom(), w.historyTo
	s.mu.Unlock()

	_, resets := w.feed.newest()
	p, ok := w.feed.recentPage(w, from, to)
	var err error
	if !ok {
		if s.postponed(w, 0) {
			return dst
		}
		p, err = w.readPage(from, to)
	}
	if err != nil {
		s.cancel(w, err)
		return dst // the next iteration in Next returns the watch's Canceled response
	}

	s.mu.Lock()
	if n := s.deliverable(w, p.events); n < len(p.events) {
		p.cut(n)
	}
	if w.ended || !s.affords(w, p.events) {
		s.mu.Unlock()
		return dst
	}
	w.next = p.next
	if len(p.events) > 0 {
		a := s.eventsAnswer(w, p.events)
		a.Revision, a.Fragment = p.revision(), p.split
		if w.sent = a.Revision; a.Fragment {
			w.sent--
		}
		a.history = true
		s.charge(&a)
		// Events from the feed's cache are shared between watches, so their previous values may not be loaded yet.
		a.incomplete = a.lacksPrevious()
		w.mayGiveBack = a.incomplete
		// Responses that were queued during the history read must come first. They may include a stream-wide progress
		// notification, which does not cover the events that were just read.
		dst = append(s.giveAnswers(dst), a)
	}
	joins := w.behind && p.done && !w.mayGiveBack
	s.mu.Unlock()

	if joins {
		w.feed.learn(p.newest, resets)
		w.feed.join(w)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if w.behind || w.readsHistory() || len(w.buffer) > 0 || w.asked() {
		s.makeReady(w)
	}
	return dst
}

// postponed reports whether a watch must delay its read because the tenant is over its in-flight limit. If so, it puts the watch
// back in the ready queue. own is the charge for the response that the read would complete. It does not count, or a large response
// would wait for itself forever.
func (s *Stream) postponed(w *watcher, own int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.full() || !s.account.sending.over(s.account.sending.bytes.Load()-own, s.sendingMax) {
		return false
	}
	s.makeReady(w)
	return true
}

// answersKept is the largest capacity of the response buffer that a stream keeps for reuse. A larger buffer is freed once it is
// empty.
const answersKept = 64

// giveAnswers moves pending responses to dst. The caller must hold mu.
func (s *Stream) giveAnswers(dst []Answer) []Answer {
	if dst = append(dst, s.answers...); len(s.answers) > 0 {
		s.signalCapacity()
		s.tookAnswers()
	}
	clear(s.answers)
	if s.answers = s.answers[:0]; cap(s.answers) > answersKept {
		s.answers = nil
	}
	return dst
}

// join makes a watch live after it has read to the end of the history.
func (f *feed) join(w *watcher) {
	f.mu.Lock()
	defer f.mu.Unlock()
	w.stream.mu.Lock()
	defer w.stream.mu.Unlock()
	if !w.ended {
		f.goLive(w)
	}
}

// goLive makes a lagging watch live by adding it to the feed's index. The watch still has to read the events up to w.historyTo
// from history, because the worker has already passed them. The caller must hold the feed's mu and the stream's mu.
func (f *feed) goLive(w *watcher) {
	if f.matched == 0 {
		return // the feed's revision is unknown, so the watch stays behind for now
	}
	f.countBehind(w, false)
	w.behind = false
	w.historyTo, w.historyFrom = 0, 0
	if w.next.revision <= f.matched {
		w.historyTo = f.matched
	}
	w.liveFrom = max(w.next.revision, f.matched+1)
	f.index.add(w)
}

// wait blocks until Next may have work to do. It returns an error if ctx is done.
func (s *Stream) wait(ctx context.Context) error {
	select {
	case <-s.wake:
		s.startTimer()
		return nil
	case <-ticks(s.timer):
		s.tick()
		return nil
	case <-ticks(s.validity):
		s.validity.Reset(validityInterval)
		s.breakSilence()
		return nil // Next checks the credential in every iteration
	case <-ctx.Done():
		return fmt.Errorf("wait for events: %w", context.Cause(ctx))
	}
}

func ticks(timer *time.Timer) <-chan time.Time {
	if timer == nil {
		return nil
	}
	return timer.C
}

func (s *Stream) startTimer() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.timed && s.timer == nil {
		s.timer = time.NewTimer(s.interval())
	}
}

// interval returns the progress interval with ±10% jitter, so that streams created together, for example after a node restart,
// do not all send notifications at once.
func (s *Stream) interval() time.Duration {
	tenth := s.cfg.ProgressInterval / 10
	return s.cfg.ProgressInterval - tenth + rand.N(2*tenth+1) //nolint:gosec // jitter is not security-sensitive
}
