package lock

import (
	"fmt"
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

// A claimQueue is a transaction's view of a lock. After adding or removing claims, call settle to grant the lock and store it.
type claimQueue struct {
	tx   procedure.Tx
	name string
	// LockLine is empty if the lock is free.
	*internalv1.LockLine
	// turned is true if the transaction has changed the set of holders, or the value that an election's leader publishes.
	turned bool
	// joined is the last claim in the queue, if join has just added it. It saves settle from decoding the claim again.
	joined *internalv1.LockClaim
	// budget is the work after which settle leaves further grants to a timer.
	budget int
}

func openQueue(tx procedure.Tx, name string) *claimQueue {
	return &claimQueue{tx: tx, name: name, LockLine: procedure.OrNew(readQueue(tx, name)), budget: procedure.InlineUnits}
}

// presentClaim returns a claim that must exist. It calls procedure.Fail otherwise.
func presentClaim(tx procedure.Tx, name string, token uint64) *internalv1.LockClaim {
	c := readClaim(tx, name, token)
	if c == nil {
		procedure.Fail(fmt.Errorf("%w: there is no claim %d", procedure.ErrBadRow, token))
	}
	return c
}

func (l *claimQueue) set(token uint64, c *internalv1.LockClaim) {
	procedure.WriteRow(l.tx, claimKey(l.name, token), c)
}

// change reads the claim with the given token, lets the given function modify it, and stores it again. It does nothing if the
// token is 0.
func (l *claimQueue) change(token uint64, do func(*internalv1.LockClaim)) {
	if token != 0 {
		c := presentClaim(l.tx, l.name, token)
		do(c)
		l.set(token, c)
	}
}

// admits reports whether the lock can be granted to another claim now.
func (l *claimQueue) admits(shared bool) bool {
	switch {
	case l.GetHolders() == 0:
		return true
	case l.GetAlone() || !shared:
		return false
	case l.GetPermits() > 0:
		return l.GetHolders() < l.GetPermits()
	default:
		return l.GetHolders() < holdersMax
	}
}

// A wish holds the parameters of a request for a lock or leadership.
type wish struct {
	lease    int64
	election bool
	permits  uint32
	shared   bool
	value    []byte
	process  *flotillav1.ClientProcess
	// waits is true if the claim may join the wait queue. wait is how long it may stay there, or 0 for no limit.
	waits bool
	wait  time.Duration
}

// A place is the result of a claim: its token and its position in the wait queue.
type place struct {
	token   uint64
	waiting bool
	ahead   uint32
}

// claim acquires the lock if it is available. Otherwise, it joins the lock's wait queue if the request allows waiting, and
// returns the given error if it does not.
func (w *wish) claim(tx procedure.Tx, name string, held error) (place, error) {
	l := openQueue(tx, name)
	if l.GetHolders() == 0 {
		l.Permits, l.Election = w.permits, w.election
	} else if l.GetPermits() != w.permits || l.GetElection() != w.election {
		return place{}, differs(l.LockLine)
	}
	p := place{ahead: l.GetWaiters()}
	p.waiting = p.ahead > 0 || !l.admits(w.shared) // a new claim never overtakes a waiter
	switch {
	case p.waiting && !w.waits:
		return place{}, held
	case p.waiting && p.ahead >= waitersMax:
		return place{}, &tenancy.QuotaError{Limit: "lock_waiters_max", Value: waitersMax, RetryAfter: time.Second}
	}
	var err error
	if p.token, err = l.join(w, p.waiting); err != nil {
		return place{}, err
	}
	l.settle()
	return p, nil
}

// lapseSpare is how long a claim stays in the wait queue after its caller's timeout has passed. Normally, a leave request removes
// the claim earlier. If that request is lost, a timer removes the claim after this extra time, so that the lock is not granted to
// a caller that has given up.
const lapseSpare = 10 * time.Second

// join appends a new claim to the queue.
func (l *claimQueue) join(w *wish, waiting bool) (token uint64, err error) {
	token = l.tx.NextToken()
	if err := l.attach(w.lease, token, w.election); err != nil {
		return 0, err
	}
	l.change(l.GetLast(), func(last *internalv1.LockClaim) { last.Behind = token })
	c := &internalv1.LockClaim{Lease: w.lease, Shared: w.shared, Value: w.value, SinceMs: l.tx.TimeMS(), Before: l.GetLast()}
	if err := identify(l.tx, c, w.process); err != nil {
		return 0, err
	}
	if waiting && w.wait > 0 {
		l.lapseAfter(w.wait, token, c)
	}
	if l.First == 0 {
		l.First = token
	}
	if l.Next == 0 {
		l.Next = token
	}
	l.Last = token
	l.Waiters++
	l.joined = c
	procedure.AddRow(l.tx, claimKey(l.name, token), c)
	return token, nil
}

// attach attaches a claim to its lease.
func (l *claimQueue) attach(lease int64, token uint64, election bool) error {
	// Handing the lock over rewrites several rows that have its name, and the next candidate's value, which is not known yet.
	size := 4 * len(l.name)
	if election {
		size += valueBytesMax
	}
	return l.tx.AttachSizedToLease(lease, attachmentName(l.name, token), size)
}

// lapseAfter sets a timer that removes a waiting claim after the wait timeout plus lapseSpare. It replaces any earlier timer.
func (l *claimQueue) lapseAfter(wait time.Duration, token uint64, c *internalv1.LockClaim) {
	l.stay(token, c)
	c.LapsesMs = l.tx.ClockMS() + uint64((wait + lapseSpare).Milliseconds())
	l.tx.WakeAt(c.LapsesMs, attachmentName(l.name, token))
}

// stay cancels the timer that would remove a waiting claim when its wait times out.
func (l *claimQueue) stay(token uint64, c *internalv1.LockClaim) {
	if c.GetLapsesMs() != 0 {
		l.tx.CancelWakeAt(c.GetLapsesMs(), attachmentName(l.name, token))
		c.LapsesMs = 0
	}
}

// leave unlinks a claim from the queue and deletes it.
func (l *claimQueue) leave(token uint64, c *internalv1.LockClaim) {
	l.stay(token, c)
	l.change(c.GetBefore(), func(before *internalv1.LockClaim) { before.Behind = c.GetBehind() })
	l.change(c.GetBehind(), func(behind *internalv1.LockClaim) { behind.Before = c.GetBefore() })
	if l.GetFirst() == token {
		l.First = c.GetBehind()
	}
	if l.GetNext() == token {
		l.Next = c.GetBehind()
	}
	if l.GetLast() == token {
		l.Last = c.GetBefore()
	}
	if c.GetHolds() {
		l.Holders--
		l.turned = true
	} else {
		l.Waiters--
	}
	l.tx.Signal(attachmentName(l.name, token)) // L3: notify callers that wait for the claim to be granted or lost
	l.tx.DeleteRow(claimKey(l.name, token))
}

// settle grants the lock to as many waiters as possible (L2), and stores the lock's row.
func (l *claimQueue) settle() {
	for granted := 0; l.GetNext() != 0; granted++ {
		token := l.GetNext()
		c := l.joined
		if c == nil || token != l.GetLast() {
			c = presentClaim(l.tx, l.name, token)
		}
		if !l.admits(c.GetShared()) {
			break
		}
		if granted > 0 && procedure.HasSpent(l.tx, l.budget) {
			l.tx.WakeAt(l.tx.ClockMS(), attachmentName(l.name, 0))
			break
		}
		l.Waiters--
		l.Holders++
		l.Alone, l.Next = !c.GetShared(), c.GetBehind()
		c.Holds, c.SinceMs = true, l.tx.TimeMS()
		l.stay(token, c)
		l.set(token, c)
		l.turned = true
		l.tx.Signal(attachmentName(l.name, token))
	}

	if l.turned && l.GetElection() {
		l.Version = procedure.NewVersion(l.tx)
		l.tx.Signal(queueKey(l.name)) // notify all observers of the election
	}
	if l.GetFirst() == 0 {
		l.tx.DeleteRow(queueKey(l.name))
	} else {
		procedure.WriteRow(l.tx, queueKey(l.name), l.LockLine)
	}
}

// waitOn restarts the timeout of a waiting claim whose caller has reconnected. If the wait has already timed out, it returns
// the given error, so that the caller sees the same timeout again.
func waitOn(tx procedure.Tx, name string, token uint64, wait time.Duration, late error) error {
	c := validClaim(tx, name, token)
	switch {
	case c == nil && tx.Applied(leaveID(token)):
		return late
	case c == nil:
		return ErrNoClaim
	case c.GetHolds():
		return nil
	}
	l := &claimQueue{tx: tx, name: name}
	l.lapseAfter(wait, token, c)
	l.set(token, c)
	return nil
}

// release removes the claim with the given token, and grants the lock to the next waiters. It returns an error if the token
// belongs to an election but the request is for a lock, or the other way around.
func release(tx procedure.Tx, name string, token uint64, election bool) error {
	c := validClaim(tx, name, token)
	if c == nil {
		return ErrNoClaim
	}
	l := openQueue(tx, name)
	// Transactions have no Resign operation, and a fence does not show which kind of claim it belongs to. In a transaction, ReleaseLock
	// therefore also releases a leadership.
	switch {
	case l.GetElection() && !election && (!tx.InTransaction() || predatesResignInTxn(tx)):
		return ErrOfLeader
	case !l.GetElection() && election:
		return ErrOfLock
	}
	tx.DetachFromLease(c.GetLease(), attachmentName(name, token))
	l.remove(token, c)
	return nil
}

// leaseEnded removes a claim whose lease has ended.
func leaseEnded(tx procedure.Tx, attachment []byte) {
	name, token, _ := procedure.SplitNumbered(attachment)
	c := presentClaim(tx, name, token)
	openQueue(tx, name).remove(token, c)
}

// remove deletes a claim, and grants the lock to the next waiters if possible.
func (l *claimQueue) remove(token uint64, c *internalv1.LockClaim) {
	l.leave(token, c)
	l.settle()
}
