package queue

import (
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

const (
	jobDelayed  = flotillav1.JobState_JOB_STATE_DELAYED
	jobReady    = flotillav1.JobState_JOB_STATE_READY
	jobRunning  = flotillav1.JobState_JOB_STATE_RUNNING
	jobDone     = flotillav1.JobState_JOB_STATE_DONE
	jobDead     = flotillav1.JobState_JOB_STATE_DEAD
	jobCanceled = flotillav1.JobState_JOB_STATE_CANCELED
	jobExpired  = flotillav1.JobState_JOB_STATE_EXPIRED

	// anyState matches every state in the table.
	anyState flotillav1.JobState = -1
)

func isFinished(state flotillav1.JobState) bool { return state >= jobDone }

// A jobEvent is something that happens to a job's message.
type jobEvent uint8

const (
	// These events store the message: in a lane, where consumers can receive it; until a time or the end of a lease; or as a dead
	// letter, in either way. A failed attempt, a new due time and a redrive all end with one of them.
	eventEnqueued jobEvent = iota
	eventPostponed
	eventDeadLettered

	eventDelivered

	// These events delete the message. Its record then moves to the finished jobs, and never changes again.
	eventAcked
	eventCanceled
	eventReplaced
	eventPurged
	eventExpired
)

// jobTransitions is the state table of a job whose message exists. The first row that matches applies, and each event has a row
// for any state. A FIFO queue keeps the delay of a retry in the lane, so findJob shows such a ready job as delayed.
//
//nolint:gochecknoglobals // a constant table
var jobTransitions = [...]struct {
	event    jobEvent
	from, to flotillav1.JobState
	cause    flotillav1.QueueCause
}{
	{eventEnqueued, anyState, jobReady, noCause},
	{eventPostponed, anyState, jobDelayed, noCause},
	{eventDeadLettered, anyState, jobDead, noCause},

	// What consumers and operators do with a dead letter does not change the job's outcome.
	{eventDelivered, jobDead, jobDead, noCause},
	{eventAcked, jobDead, jobDead, noCause},
	{eventPurged, jobDead, jobDead, noCause},
	{eventExpired, jobDead, jobDead, noCause},

	{eventDelivered, anyState, jobRunning, noCause},
	{eventAcked, anyState, jobDone, noCause},
	{eventCanceled, anyState, jobCanceled, noCause},
	{eventReplaced, anyState, jobCanceled, causeReplaced},
	{eventPurged, anyState, jobCanceled, causePurged},
	{eventExpired, anyState, jobExpired, noCause},
}

// advance applies an event to the job's state, and returns the reason to record for it.
func (j *job) advance(event jobEvent) reason {
	for _, t := range jobTransitions {
		if t.event == event && (t.from == anyState || t.from == j.GetState()) {
			j.State = t.to
			return reason{cause: t.cause}
		}
	}
	return reason{}
}
