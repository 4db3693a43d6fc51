package watch

import "slices"

// This file keeps the fragments of a revision together, for watches with Spec.Contiguous. Callers must hold the stream's mu.

// noteFragment records whether a delivered response leaves a watch in the middle of a revision.
func (s *Stream) noteFragment(w *watcher, a *Answer) {
	if s.midRevision = nil; a.Fragment && w.contiguous {
		s.midRevision = w
	}
}

// chooseNext moves the watch that must be served next to the front of the ready queue. It returns false if there is none, or if
// the stream has to wait for a watch that is in the middle of a revision.
func (s *Stream) chooseNext() bool {
	w := s.midRevision
	if w == nil || w.ended {
		s.midRevision = nil
		return len(s.ready) > 0
	}
	i := slices.Index(s.ready, w)
	if i < 0 {
		return false
	}
	copy(s.ready[1:], s.ready[:i])
	s.ready[0] = w
	return true
}

// deliverable returns how many of a watch's next events may go into one response. The response that completes a revision contains
// no later ones. Otherwise it might end in the middle of a revision again, and a busy watch would starve the others.
func (s *Stream) deliverable(w *watcher, events []*Event) int {
	if s.midRevision == w {
		if i := slices.IndexFunc(events, func(e *Event) bool { return e.Revision != events[0].Revision }); i >= 0 {
			return i
		}
	}
	return len(events)
}
