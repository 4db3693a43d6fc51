package workgroup

import (
	"slices"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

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

// holder implements procedure.Rewind.Holder. It describes a group that has workers by its state row. A worker that is marked as
// expired is described with a token, but without a lease.
func holder(rows procedure.Reader, key []byte, clockMS uint64) (described []byte, leases []int64, skipTo []byte) {
	if key[0] != stateRows {
		return nil, nil, []byte{expiredRows + 1}
	}
	name := string(key[1:])
	state := readState(rows, name)
	if len(state.GetWorkers()) == 0 {
		return nil, nil, nil
	}
	leaseOf := func(token uint64, lease int64) int64 {
		if token == 0 || expired(rows, name, token) {
			return 0
		}
		leases = append(leases, lease)
		return lease
	}
	for _, w := range state.GetWorkers() {
		w.Version, w.Lease, w.NextLease = 0, leaseOf(w.GetToken(), w.GetLease()), leaseOf(w.GetNextToken(), w.GetNextLease())
		if w.GetAwayUntilMs() != 0 {
			w.AwayUntilMs = max(w.GetAwayUntilMs(), clockMS+1) - clockMS
		}
	}
	return procedure.EncodeRow(state), leases, nil
}

// keep implements procedure.Rewind.Keep. The group gets the workers and assignments of the replaced namespace. Only its settings
// are rewound, if the copy has the group.
func keep(tx procedure.Tx, key, described []byte) {
	name, state := string(key[1:]), procedure.DecodeRow[internalv1.WorkGroupState](described)
	g := newGroup(tx, name, state)
	known := g.progressWithin() // the timeout that the workers were told
	if old := open(tx, name); old != nil {
		old.dismissAll()
		g.Settings = old.GetSettings()
	}
	if g.GetSettings() == nil {
		return
	}
	for p, token := range g.GetTokens() {
		if token != 0 {
			procedure.WriteRow(tx, partitionKey(name, uint32(p)), &internalv1.WorkGroupPartition{Token: token})
		}
	}
	for _, w := range slices.Clone(g.GetWorkers()) {
		g.keepWorker(w, known)
	}
	g.settle()
}

// keepWorker creates the lease attachments and timers of a worker that holder has described.
func (g *group) keepWorker(w *internalv1.WorkGroupWorker, progressWithin uint64) {
	g.turned[w.GetNumber()] = true
	if w.GetAwayUntilMs() != 0 {
		w.AwayUntilMs += g.tx.ClockMS()
		g.tx.WakeAt(w.GetAwayUntilMs(), awayTimer(g.name, w.GetNumber()))
	}
	attach := func(token uint64, lease int64) {
		if lease == 0 {
			return
		}
		if err := g.tx.AttachToLease(lease, workerName(g.name, token)); err != nil {
			procedure.Fail(err)
		}
		if progressWithin != 0 && g.progressWithin() != 0 {
			g.expect(token, &internalv1.WorkGroupProgress{WithinMs: progressWithin})
		}
	}
	attach(w.GetToken(), w.GetLease())
	attach(w.GetNextToken(), w.GetNextLease())
	if w.GetNextToken() != 0 && w.GetNextLease() == 0 {
		g.drop(w, true, false)
	}
	switch {
	case w.GetLease() != 0:
		g.expectProgress(w.GetToken())
	case w.GetToken() != 0:
		g.drop(w, false, false)
	}
}

// restored implements procedure.Procedure.RestoredHeld. It treats the worker as absent, with a grace period of at least one TTL.
func restored(tx procedure.Tx, attachment []byte, ttlMS uint64) {
	name, token, _ := procedure.SplitNumbered(attachment)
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
			tx.DetachFromLease(w.GetLease(), workerName(name, w.GetToken()))
		} else {
			tx.DetachFromLease(w.GetNextLease(), workerName(name, w.GetNextToken()))
		}
		g.dismiss(w.GetNextToken())
		w.NextToken, w.NextLease = 0, 0
	}
	g.reserve(w, max(ttlMS, uint64(g.GetSettings().GetGrace().AsDuration().Milliseconds())))
	g.settle()
}
