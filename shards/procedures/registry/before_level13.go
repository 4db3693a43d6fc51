package registry

import "github.com/flotillakv/flotilla/shards/procedure"

// predatesChangeLog reports whether services have no change logs.
func predatesChangeLog(tx procedure.Tx) bool { return tx.Level() < LevelChanges }
