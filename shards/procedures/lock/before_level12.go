package lock

import (
	"github.com/flotillakv/flotilla/shards/procedure"
)

// predatesResignInTxn reports whether ReleaseLock rejects a leadership even in a transaction.
func predatesResignInTxn(tx procedure.Tx) bool { return tx.Level() < 12 }
