package flotilla

import (
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// Every watch, consumer, lease and call retries by itself, and while a server is away each
// attempt opens a connection. So all requests to a server share one pause after a failure.
const (
	// The pause is up to a tenth of the time that the outage has lasted, and outagePauseMax
	// at most. That is also the longest it can delay a client once the server is back.
	outagePauseShare = 10
	outagePauseMax   = time.Second
	// examineEvery is the longest pause between two examinations of a server, each of
	// which opens up to three connections.
	examineEvery = 5 * time.Second
)

// An outage is a series of requests to one server that got no answer. It causes no pauses
// until it has lasted for interruptedAfter. The zero value is a server that answers.
type outage struct {
	// ongoing is read by every request, so that none takes mu while the server answers.
	ongoing atomic.Bool

	mu          sync.Mutex
	first, last time.Time // of the failures
	err         error     // of the last one
	requestAt   time.Time // when requests may be sent again
	examineAt   time.Time // when the server may be examined again
}

// check returns an error during a pause. Requests fail instead of waiting, so that callers
// move on to another server, and know that nothing was applied.
func (o *outage) check() error {
	if !o.ongoing.Load() {
		return nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if !time.Now().Before(o.requestAt) {
		return nil
	}
	cause := plainCause(o.err)
	if neverConnected(cause) {
		return cause
	}
	// Only its text: what broke another request says nothing about the outcome of this one.
	return &net.OpError{Op: "dial", Net: "tcp", Err: errors.New("not tried, as a connection failed a moment ago: " + cause.Error())}
}

// failed notes that a request got no answer.
func (o *outage) failed(err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	now := time.Now()
	if !o.ongoing.Swap(true) || now.Sub(o.last) > troubleOver {
		o.first, o.examineAt = now, now
	}
	o.last, o.err = now, err
	o.requestAt = now.Add(o.pause(outagePauseShare, outagePauseMax))
}

// mayExamine reports whether to examine the server after a failure, and counts that as done.
func (o *outage) mayExamine() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	now := time.Now()
	if now.Before(o.examineAt) {
		return false
	}
	o.examineAt = now.Add(o.pause(1, examineEvery))
	return true
}

// end notes that the server answered, or that the reason why it does not is known.
func (o *outage) end() {
	if o.ongoing.Load() {
		o.ongoing.Store(false)
	}
}

// pause is a share of the time that the outage has lasted, with jitter. It needs mu.
func (o *outage) pause(share int, longest time.Duration) time.Duration {
	lasted := o.last.Sub(o.first)
	if lasted < interruptedAfter {
		return 0
	}
	bound := min(lasted/time.Duration(share), longest)
	return bound/2 + jitter(bound/2)
}
