package lock

import (
	"fmt"

	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/work"
)

// These are the kinds of timers. Both are named by hungName.
const (
	// timerLapse removes a claim whose wait has timed out. It is the fallback for a leave request that never arrived. It also
	// frees a restored lock.
	timerLapse = iota + 1
	// timerGrant continues granting a lock to its waiters. Its name has the token 0.
	timerGrant
)

func timerKind(name []byte) byte {
	if _, token, _ := procedure.SplitNumbered(name); token == 0 {
		return timerGrant
	}
	return timerLapse
}

func wake(tx procedure.Tx, timer []byte) {
	name, token, _ := procedure.SplitNumbered(timer)
	var l *claimQueue
	if token == 0 {
		l = openQueue(tx, name)
	} else {
		c := presentClaim(tx, name, token)
		if c.GetHolds() && !isRestored(c) {
			procedure.Fail(fmt.Errorf("%w: claim %d timed out, but is not waiting", procedure.ErrBadRow, token))
		}
		tx.SetApplied(leaveID(token))
		tx.DetachFromLease(c.GetLease(), timer)
		l = openQueue(tx, name)
		l.leave(token, c)
	}
	l.budget = work.SliceUnits
	l.settle()
}
