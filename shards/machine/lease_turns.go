package machine

import (
	"container/heap"

	"github.com/flotillakv/flotilla/tenancy"
)

// overdueLeases holds the leases whose deadlines have passed, in one queue per namespace. From work.Level on, the namespaces
// take turns, so that a namespace in which millions of keys expire does not delay the release of another namespace's lock.
//
// Like the main expiry queue, these queues can contain obsolete items, which never affect the order of expiry (R4).
type overdueLeases struct {
	namespaces idSet
	queues     map[tenancy.NamespaceID]*leaseQueue
}

// takeInTurn is like takeDue, but takes the first lease of the next namespace after the given one that has any due leases.
func (t *leaseTable) takeInTurn(after tenancy.NamespaceID, clockMS uint64) *heldLease {
	for atMS, ok := t.settle(clockMS); ok && atMS <= clockMS; atMS, ok = t.settle(clockMS) {
		ns := t.queue[0].name.ns
		if t.overdue.queues[ns] == nil {
			t.overdue.queues[ns] = new(leaseQueue)
			t.overdue.namespaces.add(ns)
		}
		heap.Push(t.overdue.queues[ns], heap.Pop(&t.queue))
	}
	held := t.nextOverdue(after, clockMS)
	if held != nil {
		held.queuedMS = 0
		heap.Pop(t.overdue.queues[held.name.ns])
	}
	return held
}

// nextOverdue returns the first overdue lease of the next namespace after the given one, or nil if no lease is overdue.
func (t *leaseTable) nextOverdue(after tenancy.NamespaceID, clockMS uint64) *heldLease {
	for t.overdue.namespaces.count > 0 {
		ns := t.overdue.namespaces.after(after)
		for queue := t.overdue.queues[ns]; len(*queue) > 0; {
			front := &(*queue)[0]
			switch held := &t.held[front.slot]; {
			case !t.current(*front):
				heap.Pop(queue)
			case held.DeadlineMS == front.atMS:
				return held
			case held.DeadlineMS > clockMS: // the lease was renewed while it was waiting
				heap.Pop(queue)
				t.putBack(held)
			default: // the lease was renewed, and is already due again
				held.queuedMS, front.atMS = held.DeadlineMS, held.DeadlineMS
				heap.Fix(queue, 0)
			}
		}
		delete(t.overdue.queues, ns)
		t.overdue.namespaces.remove(ns)
	}
	return nil
}

// nextDeadline returns the deadline of an overdue lease if there is one. Otherwise, it is like settle for clockMS plus aheadMS.
func (t *leaseTable) nextDeadline(clockMS, aheadMS uint64) (atMS uint64, ok bool) {
	if held := t.nextOverdue(0, clockMS); held != nil {
		return held.DeadlineMS, true
	}
	return t.settle(clockMS + aheadMS)
}
