package lock

import (
	"github.com/flotillakv/flotilla/shards/procedure"
)

// predatesIdentity reports whether a claim records neither the credential nor the client process that made it. Any process
// field is accepted.
func predatesIdentity(tx procedure.Tx) bool { return tx.Level() < 10 }
