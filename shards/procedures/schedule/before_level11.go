package schedule

import (
	"github.com/flotillakv/flotilla/shards/procedure"
)

// predatesSetBack reports whether a schedule ignores that the wall clock was set back, and does not store which due times
// have run.
func predatesSetBack(tx procedure.Tx) bool { return tx.Level() < 11 }
