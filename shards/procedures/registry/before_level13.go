package registry

import "github.com/flotillakv/flotilla/shards/procedure"

// predatesChangeLog reports whether services have no change logs.
func predatesChangeLog(tx procedure.Tx) bool { return tx.Level() < LevelChanges }

// predatesOverrides reports whether the instance's next report or registration replaces the health that an operator has set.
func predatesOverrides(tx procedure.Tx) bool { return tx.Level() < 13 }

// predatesResuming reports whether an instance that registers again on its old lease gets a new token.
func predatesResuming(tx procedure.Tx) bool { return tx.Level() < 13 }
