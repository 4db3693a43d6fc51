package machine

import (
	"container/heap"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/work"
	"github.com/flotillakv/flotilla/tenancy"
)

// overdueLeases holds the leases whose deadlines have passed, in one queue per namespace. Tenants and their
// namespaces take turns, so that millions of expiring keys do not delay the release of a lock elsewhere.
//
// Like the main expiry queue, these queues can contain obsolete items, which never affect the order of expiry (R4).
type overdueLeases struct {
	tenantGroups
	queues map[tenancy.NamespaceID]*leaseQueue
}

// leaseTurns is a position in the round-robin over the overdue leases. It starts at the stored position.
type leaseTurns struct {
	shard  *internalv1.ShardState
	tenant TenantKey
	// namespaces has the last namespace of each tenant that has had a turn since the start.
	namespaces map[TenantKey]tenancy.NamespaceID
}

func (m *Machine) leaseTurns() *leaseTurns {
	return &leaseTurns{shard: &m.shard, tenant: TenantKey(m.shard.GetLeaseTurn()), namespaces: make(map[TenantKey]tenancy.NamespaceID)}
}

func (t *leaseTurns) lastOf(tenant TenantKey) tenancy.NamespaceID {
	if id, ok := t.namespaces[tenant]; ok {
		return id
	}
	return tenancy.NamespaceID(turnOf(t.shard, tenant).GetLeaseTurn())
}

// storeLeaseTurn records that a namespace has had a turn.
func (m *Machine) storeLeaseTurn(tenant TenantKey, id tenancy.NamespaceID) {
	if m.shard.LeaseTurn = uint64(tenant); tenant != TenantKey(id) {
		turnToChange(&m.shard, tenant).LeaseTurn = uint64(id)
	}
}

// takeInTurn dequeues the first due lease of the namespace whose turn is next, and advances the turns. It returns nil if none is due.
func (m *Machine) takeInTurn(rows Rows, turns *leaseTurns) (*heldLease, error) {
	t, clockMS := m.leases, m.Clock()
	if m.predatesWorkLimits() {
		return t.takeDue(clockMS), nil
	}
	for atMS, ok := t.settle(clockMS); ok && atMS <= clockMS; atMS, ok = t.settle(clockMS) {
		ns := t.queue[0].name.ns
		if t.overdue.queues[ns] == nil {
			if err := m.addToGroups(rows, &t.overdue.tenantGroups, ns); err != nil {
				return nil, err
			}
			if t.overdue.queues == nil {
				t.overdue.queues = make(map[tenancy.NamespaceID]*leaseQueue)
			}
			t.overdue.queues[ns] = new(leaseQueue)
		}
		heap.Push(t.overdue.queues[ns], heap.Pop(&t.queue))
	}
	held := t.nextOverdue(turns, clockMS)
	if held != nil {
		tenant := t.overdue.tenantOf[held.name.ns]
		held.queuedMS, turns.tenant, turns.namespaces[tenant] = 0, tenant, held.name.ns
		heap.Pop(t.overdue.queues[held.name.ns])
	}
	return held, nil
}

// nextOverdue returns the first overdue lease of the namespace whose turn is next, or nil if no lease is overdue.
func (t *leaseTable) nextOverdue(turns *leaseTurns, clockMS uint64) *heldLease {
	for t.overdue.tenants.count > 0 {
		tenant := t.overdue.tenantAfter(turns.tenant)
		ns := t.overdue.namespaces[tenant].after(turns.lastOf(tenant))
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
		t.overdue.remove(ns)
		delete(t.overdue.queues, ns)
	}
	return nil
}

// nextDeadline returns the deadline of an overdue lease if there is one. Otherwise, it is like settle for clockMS plus aheadMS.
func (t *leaseTable) nextDeadline(clockMS, aheadMS uint64) (atMS uint64, ok bool) {
	if held := t.nextOverdue(&leaseTurns{}, clockMS); held != nil {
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
	turns, limit := m.leaseTurns(), m.meter.Units()+work.SliceUnits
	seen := make(map[tenancy.NamespaceID]bool)
	for n := response.GetLeases(); n < uint64(req.GetLeasesMax()) && m.meter.Units() < limit; n++ {
		held, err := m.takeInTurn(b, turns)
		if held == nil {
			return err
		}
		turn := held.name.ns
		if seen[turn] {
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
		if err := m.expireAndCount(b, dueLease{name: held.name, attached: attached}, response, spent); err != nil {
			return err
		}
	}
	return nil
}
