package lock

import (
	"github.com/flotillakv/flotilla/shards/procedure"
)

// replaysWithoutResignInTxn reports whether ReleaseLock rejects a leadership even in a transaction.
func replaysWithoutResignInTxn(tx procedure.Tx) bool { return tx.Level() < 12 }
