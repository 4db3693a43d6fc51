package queue

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// A worker's heartbeats extend the visibility timeout even while its handler hangs. The time limit per attempt ends such a
// delivery. It is stored once in the delivery and never extended, and the delivery's timer fires at whichever deadline is earlier.

// LevelAttemptTimeouts is the feature level from which a queue can limit the duration of an attempt.
const LevelAttemptTimeouts = 13

const (
	attemptTimeoutMin = time.Second
	attemptTimeoutMax = 7 * 24 * time.Hour
)

func checkAttemptTimeout(s *flotillav1.QueueSettings) error {
	return procedure.CheckDuration("settings.attempt_timeout", s.GetAttemptTimeout(), attemptTimeoutMin, attemptTimeoutMax)
}

// attemptTimeoutMS returns the time limit for new deliveries, or 0 if there is none.
func (q *queue) attemptTimeoutMS() uint64 {
	timeout := q.GetSettings().GetAttemptTimeout()
	// An older version stores the setting as an unknown field, without validating it.
	if timeout == nil || predatesAttemptTimeouts(q.tx) || checkAttemptTimeout(q.GetSettings()) != nil {
		return 0
	}
	return ms(timeout)
}

// newDelivery returns an empty delivery whose messages will have the given visibility timeout.
func (q *queue) newDelivery(lease int64, visibilityMS uint64) *delivery {
	d := &delivery{q.tx.NextToken(), &internalv1.QueueDelivery{Lease: lease, WakeMs: q.tx.ClockMS() + visibilityMS}}
	if timeout := q.attemptTimeoutMS(); timeout > 0 {
		d.AttemptEndMs = q.tx.ClockMS() + timeout
	}
	return d
}

// outOfTime reports whether a message will reach the time limit no later than the end of its visibility timeout.
func (d *delivery) outOfTime(given *internalv1.QueueDelivered) bool {
	return d.GetAttemptEndMs() != 0 && d.GetAttemptEndMs() <= given.GetDueMs()
}

// dueMS returns when a message returns to the queue unless it is settled.
func (d *delivery) dueMS(given *internalv1.QueueDelivered) uint64 {
	if d.outOfTime(given) {
		return d.GetAttemptEndMs()
	}
	return given.GetDueMs()
}

// firstDueMS returns the earliest dueMS of the delivery, which must not be empty.
func (d *delivery) firstDueMS() uint64 {
	first := d.dueMS(d.GetMessages()[0])
	for _, given := range d.GetMessages() {
		first = min(first, d.dueMS(given))
	}
	return first
}

// timeLeft returns how long the delivery's attempts may still take, or nil if they have no limit.
func (d *delivery) timeLeft(clockMS uint64) *durationpb.Duration {
	if d.GetAttemptEndMs() == 0 {
		return nil
	}
	left := max(d.GetAttemptEndMs(), clockMS+1) - clockMS // SDKs read 0 as no limit
	return durationpb.New(time.Duration(left) * time.Millisecond)
}
