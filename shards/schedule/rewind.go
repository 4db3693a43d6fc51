package schedule

import "github.com/flotillakv/flotilla/shards/procedure"

// issued implements procedure.Rewind: the number of the newest ledger entry.
func issued(rows procedure.Reader, key []byte) (numbers []uint64, skipTo []byte) {
	if key[0] != stateRows {
		return nil, []byte{runRows + 1}
	}
	return []uint64{readState(rows, string(key[1:])).GetRuns()}, nil
}

// reconcile implements procedure.Rewind. The ledger skips the numbers of the discarded entries.
func reconcile(tx procedure.Tx, key []byte, live []uint64) {
	name := string(key[1:])
	state := readState(tx, name)
	if state == nil || len(live) == 0 || live[0] <= state.GetRuns() {
		return
	}
	for number := state.GetRuns(); number > 0 && number+runsKept > state.GetRuns(); number-- {
		if number+runsKept <= live[0] {
			tx.DeleteRow(runKey(name, number))
		}
	}
	state.Runs = live[0]
	procedure.WriteRow(tx, key, state)
}
