package queue

import (
	"github.com/flotillakv/flotilla/shards/procedure"
)

// predatesCanceledDeadLetters reports whether a message that was sent with replace stays in a dead-letter queue even if a newer
// message has its unique key.
func predatesCanceledDeadLetters(tx procedure.Tx) bool { return tx.Level() < 13 }

// predatesResumeByNewOwner reports whether setting a push target keeps a pause that a revoked credential caused.
func predatesResumeByNewOwner(tx procedure.Tx) bool { return tx.Level() < 13 }

// predatesConditionalPushChanges reports whether only setting and resuming a push target compare its version.
func predatesConditionalPushChanges(tx procedure.Tx) bool { return tx.Level() < 13 }

// predatesReadyTimes reports whether a message's age starts when it is sent, and so includes its delay.
func predatesReadyTimes(tx procedure.Tx) bool { return tx.Level() < 13 }

// predatesParking reports whether receives neither prefetch nor record that they were retried.
func predatesParking(tx procedure.Tx) bool { return tx.Level() < LevelParking }

// predatesAttemptTimeouts reports whether QueueSettings.attempt_timeout is ignored.
func predatesAttemptTimeouts(tx procedure.Tx) bool { return tx.Level() < LevelAttemptTimeouts }

// predatesRedriveBySource reports whether RedriveMessagesRequest.source is ignored.
func predatesRedriveBySource(tx procedure.Tx) bool { return tx.Level() < levelRedriveBySource }

// predatesJobSummaries reports whether a job's record has no summary, and keeps only the beginning of a long failure reason.
func predatesJobSummaries(tx procedure.Tx) bool { return tx.Level() < 13 }

// predatesJobShares reports whether a namespace with too many finished jobs evicts the oldest, whichever queue they belong to.
func predatesJobShares(tx procedure.Tx) bool { return tx.Level() < 13 }

func (f *finishedJobs) evictOldest(most int) {
	for evicted := 0; f.overLimit() && evicted < most && f.seekFirst(); f.totals.FirstBatch++ {
		evicted += f.deleteBatch(f.totals.GetFirstBatch())
	}
}

// predatesGroupIndex reports whether a queue does not start to maintain its index of lanes and its withheld rings.
func predatesGroupIndex(tx procedure.Tx) bool { return tx.Level() < levelPauses }

// predatesSnoozes reports whether the delay of an untried nack counts toward retention, and its reason makes it a failed attempt.
func predatesSnoozes(tx procedure.Tx) bool { return tx.Level() < 13 }

// predatesCanonicalBodies reports whether a duplicate's body is compared byte by byte instead of as a JSON value.
func predatesCanonicalBodies(tx procedure.Tx) bool { return tx.Level() < 13 }

// predatesCauses reports whether rows store the server's own reasons as the following sentences instead of as codes.
func predatesCauses(tx procedure.Tx) bool { return tx.Level() < 13 }

const (
	oldLeaseEnded = "the lease ended of who had received it"
	oldTimedOut   = "nobody acknowledged it in time"
)

// messageReasonBeforeLevel13 returns a reason as a message stores it at the transaction's level.
func messageReasonBeforeLevel13(tx procedure.Tx, why reason) reason {
	if !predatesCauses(tx) {
		return why
	}
	switch why.cause {
	case causeLeaseEnded:
		return reason{text: oldLeaseEnded}
	case causeTimedOut:
		return reason{text: oldTimedOut}
	case causeNacked:
		return reason{text: "it was given back, and nobody said why"}
	default:
		return why
	}
}

// jobReasonBeforeLevel13 returns a reason as a job's record stores it at the transaction's level.
func jobReasonBeforeLevel13(tx procedure.Tx, why reason) reason {
	switch {
	case !predatesCauses(tx):
		return why
	case why.cause == causeLeaseEnded, why.text == oldLeaseEnded: // a caller's text was compared too
		return reason{text: "the consumer's lease ended"}
	case why.cause == causeTimedOut, why.text == oldTimedOut:
		return reason{text: "the visibility timeout expired"}
	case why.cause == causePurged:
		return reason{text: "the queue was purged"}
	case why.cause == causeReplaced:
		return reason{text: "a newer message replaced it"}
	default:
		return why
	}
}
