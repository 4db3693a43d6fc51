package lock

import (
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// After a backup, a lock may have passed to a holder that the backup does not know. A restored lock therefore belongs to nobody, but
// stays taken for one TTL, until every former holder has noticed that it cannot renew. Such a claim has no lease.

// restored implements procedure.Procedure.RestoredHeld.
func restored(tx procedure.Tx, attachment []byte, ttlMS uint64) {
	name, token, _ := procedure.SplitNumbered(attachment)
	c, l := presentClaim(tx, name, token), openQueue(tx, name)
	if !c.GetHolds() {
		l.remove(token, c)
		return
	}
	c.Lease, c.LapsesMs = 0, tx.ClockMS()+ttlMS
	tx.WakeAt(c.GetLapsesMs(), attachment)
	l.set(token, c)
}

// validClaim returns the claim that a client's token refers to, or nil if the token is stale.
func validClaim(rows procedure.Reader, name string, token uint64) *internalv1.LockClaim {
	if c := readClaim(rows, name, token); !isRestored(c) {
		return c
	}
	return nil
}

// isRestored relies on settle, which cancels the timer of every other holder.
func isRestored(c *internalv1.LockClaim) bool { return c.GetHolds() && c.GetLapsesMs() != 0 }
