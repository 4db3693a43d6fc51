package machine

import (
	"cmp"
	"container/heap"
	"errors"
	"slices"

	"github.com/flotillakv/flotilla/tenancy"
)

// leaseName identifies a lease within the shard.
type leaseName struct {
	ns tenancy.NamespaceID
	id int64
}

// leaseTable holds the shard's leases in memory, at about 150 bytes each. It caches the rows of TableLeases, and has a priority
// queue that orders the leases by deadline.
//
// A renewal does not update the queue. A lease's queue item may therefore have an older deadline, but never a later one than the
// lease. When such a stale item reaches the front, it is requeued with the current deadline. The expiry order depends only on
// deadlines and names, and never on the queue's history (R4). A replica that reloads the rows builds a different queue, but takes
// the same leases from it in the same order.
type leaseTable struct {
	byName  map[leaseName]leaseSlot
	held    []heldLease // indexed by leaseSlot
	free    []leaseSlot
	queue   leaseQueue
	overdue overdueLeases
	// within caches the results of checkWritable. It maps a lease to the digest of a set of writable key prefixes, if those
	// prefixes are known to cover all of the lease's keys. The cache only saves reads, and never changes the result of a command.
	within map[leaseName]keysDigest
}

// leasesWithinMax limits the size of leaseTable.within, which uses about 60 bytes per lease.
const leasesWithinMax = 100_000

// leaseSlot is the index of a lease in the table, so that neither the map nor
// the queue has pointers for the garbage collector to follow.
type leaseSlot uint32

type heldLease struct {
	Lease
	name leaseName
	// queuedMS is the deadline in the lease's item in the expiry queue, or 0 if it is not queued. Slots are reused, so the queue
	// can also have items for earlier leases in this slot. Such an item is recognized by its different deadline.
	queuedMS uint64
}

func newLeaseTable() *leaseTable {
	return &leaseTable{byName: make(map[leaseName]leaseSlot), within: make(map[leaseName]keysDigest)}
}

// load fills the table from the stored lease rows. It calls the given function to learn how far a namespace's clock is ahead
// of the shard clock, and whether the namespace's leases are paused. Paused leases are not loaded.
func (t *leaseTable) load(rows Rows, clock func(tenancy.NamespaceID) (ahead int64, rests bool, err error)) error {
	defer heap.Init(&t.queue)
	for from := []byte(nil); ; {
		err := eachRow(rows, TableLeases, shardRows, from, nil, func(key, row []byte) error {
			ns, id, err := DecodeLeaseKey(key)
			if err != nil {
				return err
			}
			ahead, rests, err := clock(ns)
			if err != nil {
				return err
			}
			if rests {
				from = LeaseKey(ns+1, 0)
				return errLeasesRest
			}
			l, err := DecodeLease(row)
			if err != nil {
				return err
			}
			l.DeadlineMS -= uint64(ahead)
			t.queue = append(t.queue, t.take(leaseName{ns, id}, l))
			return nil
		})

		if !errors.Is(err, errLeasesRest) {
			return err
		}
	}
}

// errLeasesRest ends a scan in leaseTable.load when the scan reaches a namespace whose leases are paused. The next scan starts at
// the following namespace. This way, startup does not read the leases of namespaces that are asleep.
var errLeasesRest = errors.New("the namespace's leases are paused")

// find returns a lease, or nil if it does not exist. The pointer is valid until the next add. The caller may extend the deadline,
// but must not shorten it.
func (t *leaseTable) find(name leaseName) *heldLease {
	slot, ok := t.byName[name]
	if !ok {
		return nil
	}
	return &t.held[slot]
}

// add adds a lease that is not in the table.
func (t *leaseTable) add(name leaseName, l Lease) { heap.Push(&t.queue, t.take(name, l)) }

// take stores a lease in a free slot of the table, and returns the item that the caller must add to the expiry queue.
func (t *leaseTable) take(name leaseName, l Lease) leasePlace {
	slot := leaseSlot(len(t.held))
	if last := len(t.free) - 1; last >= 0 {
		slot, t.free = t.free[last], t.free[:last]
	} else {
		t.held = append(t.held, heldLease{})
	}
	t.byName[name] = slot
	t.held[slot] = heldLease{Lease: l, name: name, queuedMS: l.DeadlineMS}
	return leasePlace{l.DeadlineMS, name, slot}
}

// remove deletes a lease, but leaves its item in the queue. The item is discarded when it reaches the front, or when obsolete
// items make up more than half of the queue.
func (t *leaseTable) remove(name leaseName) {
	slot, ok := t.byName[name]
	if !ok {
		return
	}
	delete(t.byName, name)
	delete(t.within, name)
	t.held[slot] = heldLease{}
	t.free = append(t.free, slot)
	if len(t.queue) < 2*len(t.byName)+leasePlacesMin {
		return
	}
	t.queue = slices.DeleteFunc(t.queue, func(p leasePlace) bool { return !t.current(p) })
	heap.Init(&t.queue)
}

// leasePlacesMin is the number of obsolete items that the expiry queue may always contain without being cleaned up.
const leasePlacesMin = 1024

// current reports whether a queue item still belongs to the lease in its slot.
func (t *leaseTable) current(p leasePlace) bool {
	held := &t.held[p.slot]
	return held.queuedMS == p.atMS && held.name == p.name
}

// settle returns a lower bound for the earliest deadline of any lease. To find it, settle processes the front of the expiry
// queue: it discards the items of removed leases, and requeues the items of renewed leases. A result at or before clockMS is
// exact. For later deadlines, settle saves work by stopping after a few steps. ok is false if the queue is empty.
func (t *leaseTable) settle(clockMS uint64) (atMS uint64, ok bool) {
	const stepsMax = 4
	for steps := 0; len(t.queue) > 0; steps++ {
		front := &t.queue[0]
		held := &t.held[front.slot]
		switch {
		case !t.current(*front):
			heap.Pop(&t.queue)
		case held.DeadlineMS == front.atMS || (front.atMS > clockMS && steps >= stepsMax):
			return front.atMS, true
		default: // the lease was renewed after this item was queued
			held.queuedMS, front.atMS = held.DeadlineMS, held.DeadlineMS
			heap.Fix(&t.queue, 0)
		}
	}
	return 0, false
}

// putBack requeues a lease that takeInTurn returned.
func (t *leaseTable) putBack(held *heldLease) {
	held.queuedMS = held.DeadlineMS
	heap.Push(&t.queue, leasePlace{held.DeadlineMS, held.name, t.byName[held.name]})
}

// setWithin caches the fact that a set of writable prefixes, identified by its digest, covers all keys of a lease. The zero
// digest clears the cache entry.
func (t *leaseTable) setWithin(name leaseName, keys keysDigest) {
	if keys == (keysDigest{}) {
		delete(t.within, name)
		return
	}
	if len(t.within) >= leasesWithinMax {
		clear(t.within)
	}
	t.within[name] = keys
}

// leasePlace is an item of the expiry queue. Items with the same deadline are ordered by the lease's name. The name is copied
// into the item, because the slot may be reused for another lease, and that must not change the item's position.
type leasePlace struct {
	atMS uint64
	name leaseName
	slot leaseSlot
}

// leaseQueue implements heap.Interface.
type leaseQueue []leasePlace

func (q leaseQueue) Len() int { return len(q) }

func (q leaseQueue) Less(i, j int) bool {
	a, b := &q[i], &q[j]
	if a.atMS != b.atMS {
		return a.atMS < b.atMS
	}
	return cmp.Or(cmp.Compare(a.name.ns, b.name.ns), cmp.Compare(a.name.id, b.name.id)) < 0
}

func (q leaseQueue) Swap(i, j int) { q[i], q[j] = q[j], q[i] }

// Push implements heap.Interface.
func (q *leaseQueue) Push(place any) {
	if p, ok := place.(leasePlace); ok {
		*q = append(*q, p)
	}
}

// Pop implements heap.Interface.
func (q *leaseQueue) Pop() any {
	last := len(*q) - 1
	p := (*q)[last]
	*q = (*q)[:last]
	return p
}
