package flotilla

import (
	"errors"
	"math"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/sdk/go/internal/pacing"
)

// Some proxies buffer whole requests or use HTTP/1.1 upstream, which blocks bidirectional streams. Pipelines
// and lease renewals then fall back to unary calls.

// streamSupport tracks whether bidirectional streams to an endpoint work.
type streamSupport struct {
	// streams is true once a stream has received a response.
	streams atomic.Bool
	// blockedUntil is when to probe blocked streams again, in Unix nanoseconds. It is 0 if they are not blocked.
	blockedUntil atomic.Int64
	// guesses counts consecutive inconclusive failures.
	guesses atomic.Int32
}

// errStreamsBlocked means that bidirectional streams are blocked. The server executed nothing from the stream.
var errStreamsBlocked = errors.New("a proxy is blocking bidirectional streams")

// disable turns off streams and their probes permanently.
func (s *streamSupport) disable() { s.blockedUntil.Store(math.MaxInt64) }

// markBlocked records that streams are blocked.
func (s *streamSupport) markBlocked() {
	s.guesses.Store(0)
	s.hold(protocolCacheTTL)
}

// markMaybeBlocked is like markBlocked when the server may just be slow. The mark lasts one second, and doubles
// each time.
func (s *streamSupport) markMaybeBlocked() {
	s.hold(pacing.Backoff{First: time.Second, Max: protocolCacheTTL}.Delay(int(s.guesses.Add(1)) - 1))
}

// inDoubt reports whether streams are only guessed to be blocked, and fewer than two further probes have confirmed that. A probe
// counts when it starts, and again when it fails.
func (s *streamSupport) inDoubt() bool {
	guesses := s.guesses.Load()
	return guesses > 0 && guesses < 5
}

// postponeProbe postpones the next probe when a probe starts.
func (s *streamSupport) postponeProbe() {
	if s.guesses.Load() > 0 {
		s.markMaybeBlocked()
	} else {
		s.markBlocked()
	}
}

func (s *streamSupport) hold(believed time.Duration) {
	s.streams.Store(false)
	s.blockedUntil.Store(time.Now().Add(believed).UnixNano())
}

// markWorking records a response on a stream.
func (s *streamSupport) markWorking() {
	s.streams.Store(true)
	s.guesses.Store(0)
	s.blockedUntil.Store(0)
}

// blocked reports whether to use unary calls, and whether a probe is due.
func (s *streamSupport) blocked() (held, again bool) {
	until := s.blockedUntil.Load()
	return until != 0, time.Now().UnixNano() >= until
}

// isBidiStream reports whether req is a bidirectional stream.
func isBidiStream(req *http.Request) bool { return req.ContentLength < 0 }

// rejectsStreams reports whether a response shows that bidirectional streams are unsupported.
func rejectsStreams(response *http.Response) bool {
	return response.ProtoMajor < 2 || response.StatusCode == http.StatusHTTPVersionNotSupported ||
		response.StatusCode == http.StatusLengthRequired
}
