package schedule

import (
	"github.com/flotillakv/flotilla/shards/procedure"
)

// predatesSteppedStars reports whether a cron day field such as */2 is treated as a list of days, and not like a plain * (see the
// constant star). Each schedule records which rule applied when it was stored.
func predatesSteppedStars(tx procedure.Tx) bool { return tx.Level() < 9 }

// predatesPutAgain reports whether a schedule that has no due times left is rejected even if its times stay the same.
func predatesPutAgain(tx procedure.Tx) bool { return tx.Level() < 9 }
