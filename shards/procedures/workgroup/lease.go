package workgroup

import (
	"slices"

	"github.com/flotillakv/flotilla/shards/procedure"
)

// A lease can end with more workers and partitions than one commit may reassign. Each worker that does not fit is only marked as
// expired, which invalidates its token and those of its partitions. The next transaction that opens the group removes all marked
// workers and rebalances once. A timer makes sure that there is such a transaction.

// anyWorker takes the place of a token in the mark that a group has while any of its workers is marked.
const anyWorker = 0

// leaseEnded removes a worker or successor whose lease has ended.
func leaseEnded(tx procedure.Tx, name []byte) {
	group, token, _ := procedure.SplitNumbered(name)
	if procedure.HasSpent(tx, procedure.InlineUnits) {
		if !expired(tx, group, anyWorker) {
			tx.SetRow(expiredKey(group, anyWorker), nil)
			tx.WakeAt(tx.ClockMS(), procedure.NumberedKey(timerExpired, group, anyWorker, 0))
		}
		tx.SetRow(expiredKey(group, token), nil)
		tx.Signal(name)
		return
	}
	g := open(tx, group)
	if g == nil {
		return
	}
	if w, next := withToken(g.WorkGroupState, token); w != nil {
		g.end(w, next, false)
	}
}

func expired(rows procedure.Reader, group string, token uint64) bool {
	return rows.HasRow(expiredKey(group, token))
}

// ownerExpired reports whether the owner of an assigned partition is marked as expired.
func ownerExpired(rows procedure.Reader, name string, partition uint64) bool {
	if !expired(rows, name, anyWorker) {
		return false
	}
	g := &group{WorkGroupState: readState(rows, name)}
	return expired(rows, name, g.worker(g.GetOwners()[partition]).GetToken())
}

// removeExpired removes the workers and successors that are marked as expired.
func (g *group) removeExpired() {
	if !g.unmark(anyWorker) {
		return
	}
	for _, w := range slices.Clone(g.GetWorkers()) {
		// The successor goes first, so that it does not inherit partitions if both have expired.
		if w.GetNextToken() != 0 && g.unmark(w.GetNextToken()) {
			g.drop(w, true, false)
		}
		if w.GetToken() != 0 && g.unmark(w.GetToken()) {
			g.drop(w, false, false)
		}
	}
	g.settle()
	clear(g.turned)
}

// unmark deletes a token's mark, and reports whether it had one.
func (g *group) unmark(token uint64) bool {
	marked := expired(g.tx, g.name, token)
	if marked {
		g.tx.DeleteRow(expiredKey(g.name, token))
	}
	return marked
}
