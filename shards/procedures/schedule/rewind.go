package schedule

import "github.com/flotillakv/flotilla/shards/procedure"

// issued implements procedure.Rewind.Issued. For a schedule's state row, it returns the number of the newest entry in the
// schedule's run history.
func issued(rows procedure.Reader, key []byte) (numbers []uint64, skipTo []byte) {
	if key[0] != stateRows {
		return nil, []byte{runRows + 1}
	}
	return []uint64{readState(rows, string(key[1:])).GetRuns()}, nil
}

// reconcile implements procedure.Rewind.Reconcile. A rewind discards the newest entries of the run history. reconcile advances
// the schedule's run counter past their numbers, so that those numbers are not used again.
func reconcile(tx procedure.Tx, key []byte, live []uint64) {
	name := string(key[1:])
	state := readState(tx, name)
	if state == nil || len(live) == 0 || live[0] <= state.GetRuns() {
		return
	}
	if procedure.PredatesGaps(tx) {
		dropSkippedRuns(tx, name, state, live[0])
	} else {
		state.Gaps = procedure.Gaps(state.GetGaps()).Skip(state.GetRuns(), live[0])
	}
	state.Runs = live[0]
	procedure.WriteRow(tx, key, state)
}
