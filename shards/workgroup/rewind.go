package workgroup

import "github.com/flotillakv/flotilla/shards/procedure"

// issued implements procedure.Rewind.Issued. It returns the fencing token of each partition of a work group. It appends a 0, so
// that the list is not empty even if the group has no partitions.
func issued(rows procedure.Reader, key []byte) (numbers []uint64, skipTo []byte) {
	if key[0] != stateRows {
		return nil, []byte{expiredRows + 1}
	}
	return append(readState(rows, string(key[1:])).GetTokens(), 0), nil
}

// reconcile implements procedure.Rewind.Reconcile. It releases the partitions whose tokens have become stale since the rewind
// point, and assigns them again with new tokens.
func reconcile(tx procedure.Tx, key []byte, live []uint64) {
	g := open(tx, string(key[1:]))
	if g == nil {
		return
	}
	stale := make(map[uint32][]uint64)
	for p, token := range g.GetTokens() {
		if token != 0 && (p >= len(live) || live[p] != token) {
			stale[g.GetOwners()[p]] = append(stale[g.GetOwners()[p]], token)
		}
	}
	for _, w := range g.GetWorkers() {
		if tokens := stale[w.GetNumber()]; len(tokens) > 0 {
			g.release(w, tokens)
		}
	}
	g.settle()
}

// restored implements procedure.Procedure.RestoredHeld. It treats the worker as absent, with a grace period of at least one TTL.
func restored(tx procedure.Tx, hung []byte, ttlMS uint64) {
	name, token, _ := procedure.SplitNumbered(hung)
	g := open(tx, name)
	if g == nil {
		return
	}
	w, next := withToken(g.WorkGroupState, token)
	if w == nil {
		return
	}
	if w.GetNextToken() != 0 { // the worker and its successor go together, so that neither inherits partitions
		if next {
			tx.Unhang(w.GetLease(), workerName(name, w.GetToken()))
		} else {
			tx.Unhang(w.GetNextLease(), workerName(name, w.GetNextToken()))
		}
		g.dismiss(w.GetNextToken())
		w.NextToken, w.NextLease = 0, 0
	}
	g.reserve(w, max(ttlMS, uint64(g.GetSettings().GetGrace().AsDuration().Milliseconds())))
	g.settle()
}
