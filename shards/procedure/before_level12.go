package procedure

import (
	"github.com/flotillakv/flotilla/shards/work"
)

// PredatesWorkLimits reports whether counted work affects no result, so that SliceDone and HasSpent return false.
func PredatesWorkLimits(tx Tx) bool { return tx.Level() < work.Level }

// PredatesGaps reports whether skipped numbers count toward the length of a history, because no Gaps are stored.
func PredatesGaps(tx Tx) bool { return tx.Level() < 12 }
