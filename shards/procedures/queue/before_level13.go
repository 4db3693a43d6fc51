package queue

import (
	"github.com/flotillakv/flotilla/shards/procedure"
)

// levelCauses is the feature level from which rows store the server's own reasons as codes. Below it, they store these sentences.
const levelCauses = 13

const (
	oldLeaseEnded = "the lease ended of who had received it"
	oldTimedOut   = "nobody acknowledged it in time"
)

// messageReasonBeforeLevel13 returns a reason as a message stores it at the transaction's level.
func messageReasonBeforeLevel13(tx procedure.Tx, why reason) reason {
	if tx.Level() >= levelCauses {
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
	case tx.Level() >= levelCauses:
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
