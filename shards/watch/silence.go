package watch

import (
	"math/rand/v2"
	"time"
)

// SilenceMax is StreamConfig.SilenceMax for callers: many proxies end what is silent for 30 s.
const SilenceMax = 15 * time.Second

// speaks records stream activity.
func (s *Stream) speaks() {
	if s.cfg.SilenceMax <= 0 {
		return
	}
	s.spoke = time.Now()
	// Silence is looked for once in a validityInterval, and so may last that much longer.
	latest := s.cfg.SilenceMax - validityInterval
	s.silenceLimit = latest - rand.N(max(1, latest-s.cfg.SilenceMax*2/3)) //nolint:gosec // spreads load, guards nothing
}

// breakSilence requests one watch's progress on a long-idle stream. A future watch has none to report.
func (s *Stream) breakSilence() {
	if s.cfg.SilenceMax <= 0 || time.Since(s.spoke) < s.silenceLimit {
		return
	}
	s.speaks() // whatever comes of it: it is not tried all the time
	if w := s.speaker(); w != nil {
		if !s.repeatProgress(w) {
			s.askProgress(w.feed, []*watcher{w})
		}
	} else if s.cfg.SpeakAway != nil {
		s.cfg.SpeakAway()
	}
}

// speaker returns a watch to report progress, or nil. It picks the earliest, since a future watch has none
// to report.
func (s *Stream) speaker() (speaker *watcher) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.cfg.Unasked && !s.timed {
		return nil
	}
	for _, w := range s.watches {
		if (w.progress || s.cfg.Unasked) && (speaker == nil || w.seen < speaker.seen) {
			speaker = w
		}
	}
	return speaker
}
