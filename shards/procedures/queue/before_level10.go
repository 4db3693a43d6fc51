package queue

import (
	"github.com/flotillakv/flotilla/shards/procedure"
)

// predatesSQSRules reports whether sqs_rules and former_dedup_id are ignored, and a message that has used up its deliveries
// is dead-lettered even if the limit was raised since.
func predatesSQSRules(tx procedure.Tx) bool { return tx.Level() < 10 }

// predatesHeadTimes reports whether a lane does not record when its first message was sent.
func predatesHeadTimes(tx procedure.Tx) bool { return tx.Level() < 10 }

// predatesIfEmpty reports whether a purge ignores if_empty.
func predatesIfEmpty(tx procedure.Tx) bool { return tx.Level() < 10 }
