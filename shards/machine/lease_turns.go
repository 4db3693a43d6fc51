package machine

import (
	"container/heap"

	"github.com/flotillakv/flotilla/internal/work"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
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

// smallLeaseMax is the number of attachments up to which a lease may expire out of turn.
const smallLeaseMax = 16

// expireSmallLeases spends one more slice on the other namespaces whose next due lease is small, after a command has ended many keys.
// A lock would otherwise wait for one command per namespace that has a large lease. It does not change whose turn is next.
func (m *Machine) expireSmallLeases(b Batch, req *internalv1.ExpireLeases, response *internalv1.ExpireLeasesResponse, spent backgroundWork) error {
	if m.meter.Units() < work.SliceUnits {
		return nil
	}
	turn, limit := tenancy.NamespaceID(m.shard.GetLeaseTurn()), m.meter.Units()+work.SliceUnits
	seen := make(map[tenancy.NamespaceID]bool)
	for n := response.GetLeases(); n < uint64(req.GetLeasesMax()) && m.meter.Units() < limit; n++ {
		held := m.leases.takeInTurn(turn, m.Clock())
		if held == nil {
			break
		}
		if turn = held.name.ns; seen[turn] {
			m.leases.putBack(held)
			break
		}
		if seen[turn] = true; spent[turn] > 0 || held.attached() > smallLeaseMax || inGrace(held.Lease, req.GetGrace()) {
			m.leases.putBack(held)
			continue
		}
		m.maintained = turn
		attached, err := attachedTo(b, held.name, held.Lease)
		if err != nil {
			return err
		}
		if err := m.expireAndCount(b, dueLease{held.name, attached}, response, spent); err != nil {
			return err
		}
	}
	return nil
}
