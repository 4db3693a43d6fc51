package watch

import "github.com/flotillakv/flotilla/shards/mvcc"

// allState is a watch's state in a stream-wide progress request.
type allState uint8

const (
	allNone    allState = iota
	allAsked            // the watch is waiting for its feed to report the current revision
	allWaiting          // the watch must still deliver its events up to the reported revision
)

// allProgress is the state of a pending stream-wide progress request.
type allProgress struct {
	running bool
	again   bool // another request arrived while this one was pending
	left    int  // the number of watches and relays that have not reached the revision yet
	// revision is the lowest revision that a feed or relay has reported, or 0 if none has reported yet.
	revision mvcc.Revision
	feed     *feed // the feed of an arbitrary one of the watches
	mixed    bool  // no single revision applies to all watches, for example because they span several namespaces
	ahead    bool  // a watch starts at a future revision
	tries    int   // how often the request was restarted because a watch had already passed the revision
}

// lower records the revision that a feed or relay has reported. 0 means that its revision is unknown. The request then does not
// wait for the events of its watches, so the notification must not have a revision.
func (a *allProgress) lower(revision mvcc.Revision) {
	if revision == 0 {
		a.mixed = true
	} else if a.revision == 0 || revision < a.revision {
		a.revision = revision
	}
}

// allTriesMax limits the restarts of a stream-wide progress notification, which a busy stream would
// otherwise repeat forever.
const allTriesMax = 3

// Progress requests a progress notification for one watch. The notification is delivered after all earlier events of the watch.
// If the ID is unknown, the response carries ErrWatchNotFound. A watch that starts at a future revision gets no response.
func (s *Stream) Progress(id int64) {
	s.mu.Lock()
	w := s.watches[id]
	s.mu.Unlock()
	if w == nil {
		s.answer(Answer{WatchID: id, Canceled: true, Err: ErrWatchNotFound})
		return
	}
	s.askProgress(w.feed, []*watcher{w})
}

// askProgress requests a progress notification for each of the given watches, which must all belong to the feed f.
func (s *Stream) askProgress(f *feed, watches []*watcher) {
	f.mark(func(matched mvcc.Revision) {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, w := range watches {
			if matched < w.seen {
				continue
			}
			w.progressAt = max(w.progressAt, matched, 1)
			s.makeReady(w)
		}
	})
}

// reached reports whether the watch has delivered all of its events up to and including a revision.
func (w *watcher) reached(revision mvcc.Revision) bool {
	switch {
	case w.mayGiveBack:
		return false
	case w.readsHistory():
		return w.readFrom().revision > revision
	}
	// A lagging watch gets here only with a non-empty buffer. Otherwise, readsHistory would be true.
	return len(w.buffer) == 0 || w.buffer[0].Revision > revision
}

// appendProgress appends the progress notifications that are due for a watch. The caller must hold mu.
func (s *Stream) appendProgress(w *watcher, dst []Answer) []Answer {
	if w.progressAt != 0 && w.reached(w.progressAt) {
		w.sent = max(w.sent, w.progressAt)
		w.progressAt, w.reported = 0, true
		dst = append(dst, Answer{WatchID: w.id, Revision: w.sent, Latest: w.sent})
	}
	if w.all == allWaiting && w.reached(w.allAt) {
		s.leaveAll(w)
		dst = s.giveAnswers(dst)
	}
	return dst
}

// asked reports whether the watch has a pending progress request.
func (w *watcher) asked() bool { return w.progressAt != 0 || w.all == allWaiting }

// ProgressAll requests one progress notification for the whole stream. The notification is delivered after all earlier events of
// every watch. Its revision is 0 if no single revision applies to all watches.
func (s *Stream) ProgressAll() {
	s.mu.Lock()
	if s.all.running || s.ended != nil {
		s.all.again = s.all.running
		s.mu.Unlock()
		return
	}
	feeds := s.startAll()
	s.mu.Unlock()
	for f, watches := range feeds {
		s.askAll(f, watches)
	}
}

// VoidProgress removes the revision from the stream-wide progress notifications that are queued or in pending, which Next has
// returned. Call it after taking back a watch that had failed, because those notifications did not wait for its events.
func (s *Stream) VoidProgress(pending []Answer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, answers := range [][]Answer{pending, s.answers} {
		for i := range answers {
			if answers[i].All {
				answers[i] = Answer{All: true}
			}
		}
	}
}

// startAll starts a stream-wide progress request. It returns the watches by feed, to be passed to askAll. The caller must hold
// mu.
func (s *Stream) startAll() map[*feed][]*watcher {
	s.all = allProgress{running: true, left: len(s.watches)}
	feeds := make(map[*feed][]*watcher)
	for _, w := range s.watches {
		w.all = allAsked
		feeds[w.feed] = append(feeds[w.feed], w)
		s.all.feed = w.feed
	}
	parts := s.askRelays()
	s.all.left += parts
	s.all.mixed = s.all.mixed || len(feeds)+parts > 1
	if s.all.left == 0 {
		s.finishAll()
	}
	return feeds
}

func (s *Stream) askAll(f *feed, watches []*watcher) {
	f.mark(func(matched mvcc.Revision) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.all.lower(matched)
		for _, w := range watches {
			if w.all != allAsked {
				continue
			}
			w.all, w.allAt = allWaiting, matched
			s.all.ahead = s.all.ahead || matched < w.seen
			if w.reached(matched) {
				s.leaveAll(w)
				continue
			}
			s.makeReady(w)
		}
	})
}

// joinAll makes a pending stream-wide progress request also wait for a new watch. Otherwise, the notification could report a
// revision whose events the new watch has not delivered yet. The caller must hold mu.
func (s *Stream) joinAll(w *watcher) {
	if !s.all.running {
		return
	}
	w.all = allAsked
	s.all.left++
	s.all.mixed = s.all.mixed || w.feed != s.all.feed
	s.askAll(w.feed, []*watcher{w})
}

// leaveAll stops the stream-wide progress request from waiting for a watch. The notification is sent when the last watch leaves.
// The caller must hold mu.
func (s *Stream) leaveAll(w *watcher) {
	if w.all == allNone {
		return
	}
	w.all = allNone
	if s.all.left--; s.all.left == 0 {
		s.finishAll()
	}
}

// finishAll sends the stream-wide progress notification. The notification's revision must not be lower than any revision that was
// already delivered, but watches may have advanced while the request was pending. In that case, a stream with a single watch
// reports that watch's latest revision. A stream with several watches restarts the request, and reports no revision after
// allTriesMax restarts.
func (s *Stream) finishAll() {
	revision := s.all.revision
	if s.all.mixed || s.all.ahead {
		revision = 0
	}

	again, tries := s.all.again, s.all.tries
	var reported mvcc.Revision // the last stream-wide revision, which may come from watches that have since ended
	if s.all.feed != nil && s.all.feed.namespace == s.reportedFor {
		reported = s.reported
	}
	if given := s.given(); revision != 0 && max(given, reported) > revision {
		switch {
		case len(s.watches)+len(s.relayed) == 1 && given >= reported:
			revision = given
		case tries < allTriesMax:
			s.restartAll()
			s.all.again, s.all.tries = again, tries+1
			return
		default:
			revision = 0
		}
	}

	if revision != 0 && s.all.feed != nil {
		s.reportedFor, s.reported = s.all.feed.namespace, revision
	}
	s.all = allProgress{}
	s.answers = append(s.answers, Answer{All: true, Revision: revision, Latest: revision})
	s.signal()
	if again {
		s.restartAll()
	}
}

// given returns the highest revision that was sent to any of the stream's watches. The caller must hold mu.
func (s *Stream) given() (newest mvcc.Revision) {
	for _, w := range s.watches {
		newest = max(newest, w.sent)
	}
	for _, w := range s.relayed {
		newest = max(newest, w.sent)
	}
	return newest
}

// restartAll starts a new stream-wide progress request. The caller must hold mu. Calling askAll with that lock held is safe
// because askAll only queues a callback, which the feed's worker runs later.
func (s *Stream) restartAll() {
	for f, watches := range s.startAll() {
		s.askAll(f, watches)
	}
}

// tick requests a progress notification for each watch that opted in to periodic notifications and has been idle since the last
// tick.
func (s *Stream) tick() {
	silent := make(map[*feed][]*watcher)
	s.mu.Lock()
	for _, w := range s.watches {
		if w.progress && !w.reported {
			silent[w.feed] = append(silent[w.feed], w)
		}
		w.reported = false
	}
	s.mu.Unlock()
	for f, watches := range silent {
		s.askProgress(f, watches)
	}
	s.timer.Reset(s.interval())
}
