package lock

import (
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// holder implements procedure.Rewind.Holder. Waiters are left out: those that the copy lacks get ErrNoClaim, and ask again.
func holder(rows procedure.Reader, key []byte, clockMS uint64) (described []byte, leases []int64, skipTo []byte) {
	if key[0] != claimRows {
		return nil, nil, []byte{key[0] + 1}
	}
	name, token, _ := procedure.SplitNumbered(key[1:])
	c, l := readClaim(rows, name, token), readQueue(rows, name)
	if !c.GetHolds() {
		return nil, nil, nil
	}
	c.Before, c.Behind = 0, 0
	if isRestored(c) {
		c.LapsesMs = max(c.GetLapsesMs(), clockMS+1) - clockMS
	} else {
		leases = []int64{c.GetLease()}
	}
	return procedure.EncodeRow(&internalv1.LockHolder{Claim: c, Permits: l.GetPermits(), Election: l.GetElection()}), leases, nil
}

// keep implements procedure.Rewind.Keep. It replaces the copy's claim with that token, if there is one.
func keep(tx procedure.Tx, key, described []byte) {
	name, token, _ := procedure.SplitNumbered(key[1:])
	l := openQueue(tx, name)
	if old := readClaim(tx, name, token); old != nil {
		if !isRestored(old) {
			tx.DetachFromLease(old.GetLease(), attachmentName(name, token))
		}
		l.leave(token, old)
	}
	if len(described) > 0 {
		h := procedure.DecodeRow[internalv1.LockHolder](described)
		l.Permits, l.Election = h.GetPermits(), h.GetElection()
		l.addHolder(token, h.GetClaim())
	}
	l.settle()
}

// addHolder inserts a claim that holds the lock, ahead of all waiters.
func (l *claimQueue) addHolder(token uint64, c *internalv1.LockClaim) {
	if isRestored(c) {
		c.LapsesMs += l.tx.ClockMS()
		l.tx.WakeAt(c.GetLapsesMs(), attachmentName(l.name, token))
	} else if err := l.attach(c.GetLease(), token, l.GetElection()); err != nil {
		procedure.Fail(err)
	}
	c.Before, c.Behind = l.GetLast(), l.GetNext()
	if c.GetBehind() == 0 {
		l.Last = token
	}
	l.change(c.GetBehind(), func(waiter *internalv1.LockClaim) { c.Before, waiter.Before = waiter.GetBefore(), token })
	if c.GetBefore() == 0 {
		l.First = token
	}
	l.change(c.GetBefore(), func(before *internalv1.LockClaim) { before.Behind = token })
	l.Holders++
	l.Alone, l.turned = !c.GetShared(), true
	l.set(token, c)
}
