package ratelimit

import (
	"github.com/flotillakv/flotilla/shards/procedure"
)

// replaysAnyPace reports whether every caller may speed up the refill of a bucket, because a check required the write permission.
func replaysAnyPace(tx procedure.Tx) bool { return tx.Level() < 13 }

// replaysSharedPeriods reports whether limits with one name and different periods share a bucket. Reads do not know the level, so
// they always separate the periods.
func replaysSharedPeriods(rows procedure.Env) bool {
	tx, writes := rows.(procedure.Tx)
	return writes && tx.Level() < 13
}
