package flotilla

import (
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/sdk/go/internal/pacing"
)

// Watches, consumers, leases and calls retry independently, and during an outage each attempt opens a
// connection. So all requests to a server share one backoff.
const (
	// The pause is up to a tenth of the time that the outage has lasted, and outagePauseMax
	// at most. That is also the longest it can delay a client once the server is back.
	outagePauseShare = 10
	outagePauseMax   = time.Second
	// diagnoseEvery is the maximum interval between diagnoses, each of which opens up to three connections.
	diagnoseEvery = 5 * time.Second
)

// An outage tracks consecutive connection failures to one server. Backoff starts once it has lasted for
// interruptedAfter. The zero value is a healthy server.
type outage struct {
	// ongoing lets requests skip mu while the server is healthy.
	ongoing atomic.Bool

	mu          sync.Mutex
	first, last time.Time // failure times
	err         error     // the latest error
	requestAt   time.Time // when requests may be sent again
	diagnoseAt  time.Time // when the next diagnosis is allowed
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
	// Copy only the text, because another request's error says nothing about this request's outcome.
	return &net.OpError{Op: "dial", Net: "tcp", Err: errors.New("backing off after a recent connection failure: " + cause.Error())}
}

// failed records a request that got no response.
func (o *outage) failed(err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	now := time.Now()
	if !o.ongoing.Swap(true) || now.Sub(o.last) > backoffResetAfter {
		o.first, o.diagnoseAt = now, now
	}
	o.last, o.err = now, err
	o.requestAt = now.Add(o.pause(outagePauseShare, outagePauseMax))
}

// mayDiagnose reports whether a diagnosis is due, and schedules the next one if so.
func (o *outage) mayDiagnose() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	now := time.Now()
	if now.Before(o.diagnoseAt) {
		return false
	}
	o.diagnoseAt = now.Add(o.pause(1, diagnoseEvery))
	return true
}

// end resets the backoff after a response or a successful diagnosis.
func (o *outage) end() {
	if o.ongoing.Load() {
		o.ongoing.Store(false)
	}
}

// pause returns a jittered fraction of the outage's duration. The caller must hold o.mu.
func (o *outage) pause(share int, longest time.Duration) time.Duration {
	lasted := o.last.Sub(o.first)
	if lasted < interruptedAfter {
		return 0
	}
	bound := min(lasted/time.Duration(share), longest)
	return pacing.EqualJitter(bound)
}
