package config

import (
	"github.com/flotillakv/flotilla/shards/procedure"
)

// predatesDeletedVersions reports whether the highest version of deleted documents is not stored, so that a new document starts at
// version 1.
func predatesDeletedVersions(tx procedure.Tx) bool { return tx.Level() < 9 }
