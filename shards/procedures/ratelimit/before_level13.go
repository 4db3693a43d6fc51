package ratelimit

import (
	"github.com/flotillakv/flotilla/shards/procedure"
)

// predatesCheckOnly reports whether every caller may speed up the refill of a bucket, because a check required the write permission.
func predatesCheckOnly(tx procedure.Tx) bool { return tx.Level() < 13 }

// predatesSeparatePeriods reports whether limits with one name and different periods share a bucket. Reads do not know the level, so
// they always separate the periods.
func predatesSeparatePeriods(rows procedure.Env) bool {
	tx, writes := rows.(procedure.Tx)
	return writes && tx.Level() < 13
}
