package flotilla

import (
	"errors"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// A node that is partitioned from the cluster still responds, but only with errors. The client fails over as if
// the node were down.
const (
	// leaderErrorsMax is the number of consecutive leader errors after which a call fails over.
	leaderErrorsMax = 2
	// failingMax is how long an endpoint can return only leader errors and timeouts before the client fails over.
	// It is longer than a leader election.
	failingMax = 2 * time.Second
	// failoverEvery is the minimum interval between these failovers, which do not help if there is no leader at all.
	failoverEvery = time.Second
)

// An attemptTracker reports the outcomes of a call's attempts to the endpoints.
type attemptTracker struct {
	all          *endpoints
	index        int
	leaderErrors int // consecutive leader errors from this endpoint
}

// start starts an attempt on an endpoint.
func (v *attemptTracker) start(index int) {
	if index != v.index {
		v.index, v.leaderErrors = index, 0
	}
}

// ended records the attempt's outcome. A nil error means that the endpoint reached the leader.
func (v *attemptTracker) ended(err error) {
	v.all.health.attempted(err)
	if err == nil {
		v.all.trust(v.index)
		return
	}
	v.all.noteFailure(v.index, err)
	var failed *Error
	switch {
	case !errors.As(err, &failed):
	case failed.Reason == flotillav1.Reason_REASON_NOT_LEADER || failed.Reason == flotillav1.Reason_REASON_OUTCOME_UNKNOWN:
		v.leaderErrors++
		v.all.suspect(v.index, v.leaderErrors >= leaderErrorsMax)
		return
	case failed.Code == connect.CodeDeadlineExceeded:
		v.all.suspect(v.index, false)
	}
	v.leaderErrors = 0
}

// waits marks the attempt as a watch or a wait. The server has already waited for an election before it fails those with a
// leader error, so a single error causes a failover.
func (v *attemptTracker) waits() { v.leaderErrors = leaderErrorsMax }

// isNotLeader reports whether an endpoint could not reach the namespace's leader.
func isNotLeader(err error) bool {
	failed, ok := errors.AsType[*Error](err)
	return ok && failed.Reason == flotillav1.Reason_REASON_NOT_LEADER
}

// tooManyConnections reports whether a node has rejected a connection at the limit of the tenant or the API key.
func tooManyConnections(err *Error) bool {
	return err.Reason == flotillav1.Reason_REASON_QUOTA_EXCEEDED && strings.HasSuffix(err.Metadata["limit"], "connections_max")
}

// leaveFull fails over from an endpoint that has rejected a connection. The limit applies per node, so it makes the rejection
// retryable unless all endpoints are full.
func (e *endpoints) leaveFull(index int, rejection *Error) {
	e.failOver(index)
	e.mu.Lock()
	defer e.mu.Unlock()
	now := time.Now()
	e.fullUntil[index] = now.Add(avoidFor)
	if rejection.RetryAfter == 0 && slices.ContainsFunc(e.fullUntil, now.After) {
		rejection.RetryAfter = backoffFirst
	}
}

// trust records a success on an endpoint. It is on the hot path.
func (e *endpoints) trust(index int) {
	if e.failingSince[index].Load() != nil {
		e.failingSince[index].Store(nil)
	}
}

// suspect records a failure on an endpoint. It fails over if enough is set or the failures have lasted too long.
func (e *endpoints) suspect(index int, enough bool) {
	now := time.Now()
	e.failingSince[index].CompareAndSwap(nil, &now)
	since := e.failingSince[index].Load()
	if !enough && (since == nil || now.Sub(*since) < failingMax) {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if now.Sub(e.lastFailover) >= failoverEvery && e.moveOn(index) {
		e.lastFailover = now
		e.failingSince[index].Store(nil) // start afresh when it is next used
	}
}
