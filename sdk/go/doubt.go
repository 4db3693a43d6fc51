package flotilla

import (
	"errors"
	"time"

	"connectrpc.com/connect"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// A node that is partitioned from the cluster still responds, but only with errors. The client fails over as if
// the node were down.
const (
	// doubtfulMax is the number of consecutive leader errors after which a call fails over.
	doubtfulMax = 2
	// doubtedMax is how long an endpoint can return only leader errors and timeouts before the client fails over.
	// It is longer than a leader election.
	doubtedMax = 2 * time.Second
	// doubtEvery is the minimum interval between these failovers, which do not help if there is no leader at all.
	doubtEvery = time.Second
)

// An attemptTracker reports the outcomes of a call's attempts to the endpoints.
type visitor struct {
	all      *endpoints
	place    int
	doubtful int // consecutive leader errors from this endpoint
}

// visit starts an attempt on an endpoint.
func (v *visitor) visit(place int) {
	if place != v.place {
		v.place, v.doubtful = place, 0
	}
}

// ended records the attempt's outcome. A nil error means that the endpoint reached the leader.
func (v *visitor) ended(err error) {
	v.all.health.attempted(err)
	if err == nil {
		v.all.trust(v.place)
		return
	}
	v.all.noteFailure(v.place, err)
	var failed *Error
	switch {
	case !errors.As(err, &failed):
	case failed.Reason == flotillav1.Reason_REASON_NOT_LEADER || failed.Reason == flotillav1.Reason_REASON_OUTCOME_UNKNOWN:
		v.doubtful++
		v.all.doubt(v.place, v.doubtful >= doubtfulMax)
		return
	case failed.Code == connect.CodeDeadlineExceeded:
		v.all.doubt(v.place, false)
	}
	v.doubtful = 0
}

// trust records a success on an endpoint. It is on the hot path.
func (e *endpoints) trust(place int) {
	if e.doubted[place].Load() != nil {
		e.doubted[place].Store(nil)
	}
}

// doubt records a failure on an endpoint. It fails over if enough is set or the failures have lasted too long.
func (e *endpoints) doubt(place int, enough bool) {
	now := time.Now()
	e.doubted[place].CompareAndSwap(nil, &now)
	since := e.doubted[place].Load()
	if !enough && (since == nil || now.Sub(*since) < doubtedMax) {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if now.Sub(e.doubtLeft) >= doubtEvery && e.moveOn(place) {
		e.doubtLeft = now
		e.doubted[place].Store(nil) // start afresh when it is next used
	}
}
