package flotilla

import (
	"errors"
	"net/http"
	"sync/atomic"
	"time"
)

// Some proxies buffer whole requests or use HTTP/1.1 upstream, which blocks bidirectional streams. Pipelines
// and lease renewals then fall back to unary calls.

// streamSupport tracks whether bidirectional streams to an endpoint work.
type streamSupport struct {
	// streams is true once a stream has received a response.
	streams atomic.Bool
	// heldUntil is when to probe blocked streams again, in Unix nanoseconds. It is 0 if they are not blocked.
	heldUntil atomic.Int64
	// guesses counts consecutive inconclusive failures.
	guesses atomic.Int32
}

// errHeldBack means that bidirectional streams are blocked. The server executed nothing from the stream.
var errHeldBack = errors.New("a proxy is blocking bidirectional streams")

// holdsBack records that streams are blocked.
func (s *streamSupport) holdsBack() { s.hold(findingLasts) }

// seemsToHoldBack is like holdsBack when the server may just be slow. The mark lasts one second, and doubles
// each time.
func (s *streamSupport) seemsToHoldBack() {
	s.hold(min(time.Second<<min(s.guesses.Add(1)-1, 10), findingLasts))
}

// tries postpones the next probe when a probe starts.
func (s *streamSupport) tries() {
	if s.guesses.Load() > 0 {
		s.seemsToHoldBack()
	} else {
		s.holdsBack()
	}
}

func (s *streamSupport) hold(believed time.Duration) {
	s.streams.Store(false)
	s.heldUntil.Store(time.Now().Add(believed).UnixNano())
}

// answers records a response on a stream.
func (s *streamSupport) answers() {
	s.streams.Store(true)
	s.guesses.Store(0)
	s.heldUntil.Store(0)
}

// held reports whether to use unary calls, and whether a probe is due.
func (s *streamSupport) held() (held, again bool) {
	until := s.heldUntil.Load()
	return until != 0, time.Now().UnixNano() >= until
}

// streamsBothWays reports whether req is a bidirectional stream.
func streamsBothWays(req *http.Request) bool { return req.ContentLength < 0 }

// refusesStreams reports whether a response shows that bidirectional streams are unsupported.
func refusesStreams(response *http.Response) bool {
	return response.ProtoMajor < 2 || response.StatusCode == http.StatusHTTPVersionNotSupported ||
		response.StatusCode == http.StatusLengthRequired
}
