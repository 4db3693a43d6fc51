package queue

import (
	"github.com/flotillakv/flotilla/shards/procedure"
)

// replaysWithoutSQSRules reports whether sqs_rules and former_dedup_id are ignored, and a message that has used up its deliveries
// is dead-lettered even if the limit was raised since.
func replaysWithoutSQSRules(tx procedure.Tx) bool { return tx.Level() < 10 }

// replaysWithoutHeadTimes reports whether a lane does not record when its first message was sent.
func replaysWithoutHeadTimes(tx procedure.Tx) bool { return tx.Level() < 10 }

// replaysWithoutIfEmpty reports whether a purge ignores if_empty.
func replaysWithoutIfEmpty(tx procedure.Tx) bool { return tx.Level() < 10 }
