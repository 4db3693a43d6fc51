// Package schedule sends messages to queues on a schedule. It is a pure procedure of the state machine.
//
//	S1: exactly one ledger entry covers each scheduled time, in order. The next time is computed from the last one
//	    covered. If the clock is set back, times are covered again, but none runs twice.
//	S2: all replicas compute the same times, because UTC offsets come with the request and not from a node's time
//	    zone database.
//	S3: each timer firing covers a limited number of scheduled times, however many were missed.
//
// If later runs must wait for a run to finish, the queue notifies the schedule when it does.
package schedule
