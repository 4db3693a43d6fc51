// Package schedule sends messages to queues on a schedule. It is a pure procedure of the state machine.
//
//	S1: each scheduled time is recorded in exactly one entry of the run history (the ledger), in order. The next time
//	    is computed from the last time that was recorded. If the clock is set back, some times are recorded again,
//	    but no time runs twice.
//	S2: all replicas compute the same times, because UTC offsets come with the request and not from a node's time
//	    zone database. When the rules change, the leader proposes the new offsets (zone.go).
//	S3: each timer firing covers a limited number of scheduled times, however many were missed.
//
// A schedule can require that a run finishes before the next run starts. In that case, the queue notifies the schedule when the
// run's message is acknowledged or otherwise removed.
package schedule
