package schedule

import (
	"github.com/flotillakv/flotilla/shards/procedure"
)

// replaysStepsAsLists reports whether a cron day field such as */2 is treated as a list of days, and not like a plain * (see the
// constant star). Each schedule records which rule applied when it was stored.
func replaysStepsAsLists(tx procedure.Tx) bool { return tx.Level() < 9 }

// replaysWithoutPutAgain reports whether a schedule that has no due times left is rejected even if its times stay the same.
func replaysWithoutPutAgain(tx procedure.Tx) bool { return tx.Level() < 9 }
