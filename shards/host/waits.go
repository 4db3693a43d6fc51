package host

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/fair"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// A wait is a request that blocks until a lock is granted or a message is available. Waits are kept ("parked") at the shard's
// leader, which usually applies changes before the other replicas. Each wait uses a few hundred bytes and no goroutine. The
// leader rechecks waits in batches, and only after an applied command has signaled a change that may concern them.
//
// A wait is never checked against an older state than its caller has seen. The caller may have read from a follower that
// applied an entry before the leader did, or from a newer leader. Each new wait therefore first takes part in a ReadIndex round.

// waitsMax limits the waits on a node. One tenant can use at most a quarter of them.
const waitsMax = 1 << 20

// A waitBudget divides a node's capacity for waits among tenants.
type waitBudget struct {
	mu     sync.Mutex
	shares *fair.Budget[tenancy.TenantID]
}

func newWaitBudget() *waitBudget {
	return &waitBudget{shares: fair.NewBudget(waitsMax, tenancy.SystemTenant)}
}

// take reserves a wait, or fails if the tenant has too many.
func (r *waitBudget) take(shard shards.ShardID, tenant tenancy.TenantID) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.shares.Fits(tenant, 1) {
		return &shards.BusyError{Shard: shard, Queue: "waits", RetryAfter: time.Second}
	}
	r.shares.Take(tenant, 1)
	return nil
}

// giveBack releases a wait that take has reserved.
func (r *waitBudget) giveBack(tenant tenancy.TenantID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.shares.GiveBack(tenant, 1)
}

// waits has the pending waits of one replica.
type waits struct {
	budget *waitBudget
	// catchUp returns once the replica has applied everything that was committed before the call.
	catchUp func() error
	// read calls the given function with a view that includes every change that has been signaled.
	read func(read func(*View) error) error

	mu sync.Mutex
	// parked has a queue of waits for each signal.
	parked map[machine.Signal]*parkedQueue
	// arrived holds new waits until the next ReadIndex round starts.
	arrived []*parked
	// fresh queues the waits that have never been checked, and signalled queues the waits that must be checked again after a
	// signal. The checker goroutine alternates between the two queues. freshNext is set if the queue of new waits comes next.
	fresh, signalled waitQueue
	freshNext        bool
	// later holds the signals for which a timer is running that will check the next waiter (see leaveRest).
	later map[machine.Signal]struct{}
	// catchingUp is set while the admit goroutine runs.
	catchingUp bool
	ended      error
	goroutines sync.WaitGroup

	// count is the number of parked waits, and commands the number of those that have a command. They can be read without mu.
	count, commands atomic.Int64
	raised          raisedSignals
}

// parked represents a wait that has no response yet. waits.mu guards its mutable fields.
type parked struct {
	*shards.Wait
	waits      *waits
	signal     machine.Signal
	left       bool    // true once the wait has been completed or canceled
	canceled   bool    // true if the caller has canceled the wait
	due        bool    // true while the wait is queued for a check
	checked    bool    // true once the wait has been part of a batch of checks
	prev, next *parked // the wait's neighbors in its parkedQueue
}

// A parkedQueue is a linked list of the waits for one signal, oldest first.
type parkedQueue struct{ first, last *parked }

// placesMax limits how many waits a newly added wait can overtake in a parkedQueue. Most waits are simply appended, but a wait
// that moves here from a former leader is inserted according to its original start time. The limit bounds the cost of those
// insertions when very many waits arrive after a leader change.
const placesMax = 1000

// add inserts a wait after those that started earlier.
func (l *parkedQueue) add(one *parked) {
	before := l.last
	for passed := 0; before != nil && passed < placesMax && before.Since.After(one.Since); passed++ {
		before = before.prev
	}
	one.prev, one.next = before, l.first
	if before != nil {
		one.next, before.next = before.next, one
	} else {
		l.first = one
	}
	if one.next != nil {
		one.next.prev = one
	} else {
		l.last = one
	}
}

func newWaits(budget *waitBudget, catchUp func() error, read func(read func(*View) error) error) *waits {
	return &waits{
		budget: budget, catchUp: catchUp, read: read,
		parked: make(map[machine.Signal]*parkedQueue), later: make(map[machine.Signal]struct{}),
	}
}

// Await starts a wait on the local replica, which must be the leader. If it returns an error, the wait's Done function is never
// called.
func (sv *serving) Await(id shards.ShardID, w *shards.Wait) error {
	s, err := sv.shard(id)
	if err != nil {
		return err
	}
	if !s.leads() {
		return s.notLeader()
	}
	name, err := machine.Awaited(w.Call)
	if err != nil {
		return err
	}
	return s.waits.park(id, &parked{Wait: w, waits: s.waits, signal: machine.Signal{Namespace: w.Namespace, Name: string(name)}})
}

// catchUpForWaits implements waits.catchUp.
func (s *shard) catchUpForWaits() error {
	// Check the leadership again. A replica fails its pending waits when it is deposed. If that happened after the check in
	// Await, the new waits may have been added too late to be failed, and would never end.
	if !s.leads() {
		return s.notLeader()
	}
	if s.hasAllWrites() {
		return nil
	}
	return s.catchUp(s.env.ctx) // each step has its own timeout
}

// readForWaits implements waits.read. A wait must fail whenever a linearizable read would. Otherwise, a replica whose history has
// diverged could report a lock as held that the other replicas have given to another client.
func (s *shard) readForWaits(read func(*View) error) error {
	if err := s.checkServes(shards.Linearizable); err != nil {
		return err
	}
	return s.readNow(read)
}

func (w *waits) park(shard shards.ShardID, one *parked) error {
	if err := w.budget.take(shard, one.Tenant); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ended != nil {
		w.budget.giveBack(one.Tenant)
		return w.ended
	}
	if one.Since.IsZero() {
		one.Since = time.Now()
	}
	line := w.parked[one.signal]
	if line == nil {
		line = &parkedQueue{}
		w.parked[one.signal] = line
	}
	line.add(one)
	w.count.Add(1)
	if one.Parked != nil {
		w.commands.Add(1)
	}
	one.due = true
	one.HeldBy(one, 0)
	if len(w.arrived) == cap(w.arrived) {
		// Canceled waits no longer count toward the budget, so they must not pile up during a slow round.
		w.arrived = slices.DeleteFunc(w.arrived, func(p *parked) bool { return p.canceled })
		w.arrived = slices.Grow(w.arrived, len(w.arrived))
	}
	w.arrived = append(w.arrived, one)
	if !w.catchingUp {
		w.catchingUp = true
		w.goroutines.Go(w.admit)
	}
	return nil
}

// admit runs a ReadIndex round, and then queues the waits that arrived before the round started. It has its own goroutine, so
// that its round trips do not delay the waits that were signaled.
func (w *waits) admit() {
	for arrived := w.takeArrived(); len(arrived) > 0; arrived = w.takeArrived() {
		if err := w.catchUp(); err != nil {
			w.fail(arrived, err)
			continue
		}
		w.mu.Lock()
		for _, one := range arrived {
			w.fresh.add(one)
		}
		w.startChecking()
		w.mu.Unlock()
	}
}

func (w *waits) takeArrived() (arrived []*parked) {
	w.mu.Lock()
	defer w.mu.Unlock()
	arrived, w.arrived = w.arrived, nil
	w.catchingUp = len(arrived) > 0
	return arrived
}

// CancelWait implements shards.WaitHolder.
func (p *parked) CancelWait(*shards.Wait, uint64) bool {
	p.waits.mu.Lock()
	defer p.waits.mu.Unlock()
	if !p.waits.leave(p) {
		return false
	}
	p.canceled = true
	return true
}

// leave removes a wait, and returns false if it was already removed. The caller holds mu.
func (w *waits) leave(one *parked) bool {
	if one.left {
		return false
	}
	one.left = true
	line := w.parked[one.signal]
	if one.prev != nil {
		one.prev.next = one.next
	} else {
		line.first = one.next
	}
	if one.next != nil {
		one.next.prev = one.prev
	} else {
		line.last = one.prev
	}
	if line.first == nil {
		delete(w.parked, one.signal)
	}
	one.prev, one.next = nil, nil
	w.count.Add(-1)
	if one.Parked != nil {
		w.commands.Add(-1)
	}
	w.budget.giveBack(one.Tenant)
	return true
}

// recheck schedules checks of the oldest waits in a queue. The second argument limits their number, and 0 means no limit. The
// caller holds mu.
func (w *waits) recheck(line *parkedQueue, most int) {
	if line == nil {
		return
	}
	for one, left := line.first, most; one != nil && (most == 0 || left > 0); one = one.next {
		if !one.due {
			one.due = true
			w.signalled.add(one)
			left--
		}
	}
}

// othersAfter is how long a woken waiter has to act, for example to receive the message, before the next waiter is woken.
const othersAfter = time.Second

// leaveRest is called after a waiter has been woken. It starts a timer to check the next waiter for the same signal, in case the
// woken waiter has disappeared and never acts. The caller holds mu.
func (w *waits) leaveRest(s machine.Signal) {
	if _, planned := w.later[s]; planned || w.parked[s] == nil || w.ended != nil {
		return
	}
	w.later[s] = struct{}{}
	time.AfterFunc(othersAfter, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.later, s)
		if w.ended != nil {
			return
		}
		if w.recheck(w.parked[s], 1); !w.signalled.empty() {
			w.startChecking()
		}
	})
}

// endAll fails all pending waits. It does not prevent new ones.
func (w *waits) endAll(err error) {
	w.mu.Lock()
	var all []*parked
	for _, line := range w.parked {
		for one := line.first; one != nil; one = one.next {
			all = append(all, one)
		}
	}
	w.mu.Unlock()
	w.fail(all, err)
}

// fail fails those of the given waits that are still pending. It overwrites the slice.
func (w *waits) fail(all []*parked, err error) {
	w.mu.Lock()
	left := all[:0]
	for _, one := range all {
		if w.leave(one) {
			left = append(left, one)
		}
	}
	w.mu.Unlock()
	for _, one := range left {
		one.Done(nil, err)
	}
}

// close fails all pending and future waits, and waits for the goroutines to exit.
func (w *waits) close(err error) {
	if err == nil {
		err = errors.New("the shard is closed")
	}
	w.mu.Lock()
	w.ended = err
	w.mu.Unlock()
	w.raised.close()
	w.endAll(err)
	w.goroutines.Wait()
}
