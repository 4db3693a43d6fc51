package schedule

import (
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// predatesReopening reports whether a schedule that has reached its end stays ended when the wall clock is set back.
func predatesReopening(tx procedure.Tx) bool { return tx.Level() < 12 }

// dropSkippedRuns deletes the entries that leave the run history when its counter jumps to newest without a gap.
func dropSkippedRuns(tx procedure.Tx, name string, state *internalv1.ScheduleState, newest uint64) {
	for number := range keptRuns(state) {
		if number+runsKept <= newest {
			tx.DeleteRow(runKey(name, number))
		}
	}
}
