package schedule

import (
	"github.com/flotillakv/flotilla/shards/procedure"
)

// replaysWithoutSetBack reports whether a schedule ignores that the wall clock was set back, and does not store which due times
// have run.
func replaysWithoutSetBack(tx procedure.Tx) bool { return tx.Level() < 11 }
