package procedure

import (
	"github.com/flotillakv/flotilla/shards/work"
)

// ReplaysUnlimitedWork reports whether counted work affects no result, so that SliceDone and HasSpent return false.
func ReplaysUnlimitedWork(tx Tx) bool { return tx.Level() < work.Level }

// ReplaysWithoutGaps reports whether skipped numbers count toward the length of a history, because no Gaps are stored.
func ReplaysWithoutGaps(tx Tx) bool { return tx.Level() < 12 }
