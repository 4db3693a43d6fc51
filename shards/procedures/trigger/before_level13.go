package trigger

import (
	"github.com/flotillakv/flotilla/shards/procedure"
)

// predatesBacklog reports whether a compaction loses unsent changes, and new settings also apply to them. Setting a trigger
// then keeps a pause that a revoked credential caused.
func predatesBacklog(tx procedure.Tx) bool { return tx.Level() < 13 }
