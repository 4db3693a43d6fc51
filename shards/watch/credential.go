package watch

import (
	"context"
	"fmt"
	"slices"

	"github.com/flotillakv/flotilla/shards/mvcc"
)

// validate checks the client's credential before Next returns the responses in dst[had:]. The check must come after the responses
// were gathered. Otherwise, an event that is written between the two steps would reach a client whose key was already revoked.
//
// If the credential is no longer valid, validate ends the stream, and replaces the responses with the stream's final ones. It
// returns an error only if ctx is done, and then keeps the responses for the next call to Next.
func (s *Stream) validate(ctx context.Context, dst []Answer, had int) ([]Answer, error) {
	if s.cfg.StillValid == nil {
		return dst, nil
	}
	invalid := s.cfg.StillValid(ctx)
	if invalid == nil {
		return dst, nil
	}
	if ctx.Err() != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.answers = slices.Insert(s.answers, 0, dst[had:]...)
		return dst[:had], fmt.Errorf("wait for events: %w", context.Cause(ctx))
	}

	s.End(invalid)
	s.mu.Lock()
	defer s.mu.Unlock()
	dst = s.giveAnswers(dst)
	return dst[:had+len(withholdEvents(dst[had:]))], nil
}

// withholdEvents removes the events from a stream's final responses, in place. It also removes the progress notifications that
// would claim that those events were delivered, and makes each affected watch resume at the first event that it did not get.
func withholdEvents(answers []Answer) []Answer {
	firstWithheld := make(map[int64]mvcc.Revision)
	withheldAny := false
	kept := answers[:0]
	for _, a := range answers {
		first, withheld := firstWithheld[a.WatchID]
		switch {
		case len(a.Events) > 0:
			if !withheld {
				firstWithheld[a.WatchID], withheldAny = a.Events[0].Revision, true
			}
			continue
		case a.All && withheldAny, !a.All && a.IsProgress() && withheld:
			continue
		case a.Canceled && !a.Created && withheld:
			a.Resume, a.Revision, a.Latest = first, first-1, first-1
			a.Lost = nil // the stream has ended, so the watch is not recreated on another replica
			delete(firstWithheld, a.WatchID)
		}
		kept = append(kept, a)
	}
	clear(answers[len(kept):])
	return kept
}
