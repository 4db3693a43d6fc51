package host

import (
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/fair"
	"github.com/flotillakv/flotilla/shards/host/internal/share"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/raft/replica"
	"github.com/flotillakv/flotilla/shards/work"
	"github.com/flotillakv/flotilla/tenancy"
)

// entryBytesMax limits the total size of an entry's commands, unless a single command is larger.
const entryBytesMax = 1 << 20

// effortBytes converts a command's expected effort to its price in the fair queue, which counts bytes.
const effortBytes = entryBytesMax / share.EntryEffort

// While the store is congested, a tenant whose commands rewrite largeRewriteBytes checks again after every congestionPause.
const (
	largeRewriteBytes = 64 << 10
	congestionPause   = 20 * time.Millisecond
)

// A writeQueue decides which calls go into a shard's next log entry. It serves tenants in proportion to their weights, and prices
// each call by its size or by the effort of its tenant's latest calls, whichever is more. It holds back a tenant that has used
// more than its share (see package share), or that writes to a namespace faster than a move can copy it (see moveThrottle).
//
// It also queues the calls again that the state machine has deferred (see machine.ErrDeferred). When an entry ends its round, the
// queue waits for the results of all entries in flight. It then puts their deferred calls back in their original order, ahead of
// their tenants' other calls (P1), and starts the next round.
type writeQueue struct {
	shard shards.ShardID
	// shared reports whether several tenants are using the node.
	shared func() bool
	// congested reports whether the store should finish a flush before it gets the given number of bytes.
	congested func(bytes int) bool
	start     shards.Moment

	mu     sync.Mutex
	ready  sync.Cond // signaled when take may be able to continue
	calls  *fair.Queue[*share.Balance, queuedCall]
	ledger *share.Ledger
	moves  moveThrottles
	closed bool
	// activeUntil is a second after the last call of a tenant.
	activeUntil time.Duration
	// inFlight is the number of entries that were taken and are not finished.
	inFlight int

	round      uint64
	roundEnded bool
	deferred   []queuedCall
	// overtaken is set if a later call may have run before a deferred call. That takes a lost entry, a leader change or an
	// upgrade. The deferred calls then fail like dropped calls, and their gateways decide which can still be retried.
	overtaken bool

	// usage is reused to add up an entry's effort by balance.
	usage map[*share.Balance]share.Usage
}

// queuedCall is a call, and the balance that pays for it.
type queuedCall struct {
	*shards.Call
	balance *share.Balance
	// notBefore is the time until which a moveThrottle or a Restraint delays the call.
	notBefore time.Duration
	// take sets these fields. expected is the effort that was added to the balance's InFlight, and overRate means that the call
	// must be rejected because its tenant has rewritten too many bytes.
	expected int
	overRate bool
}

func newWriteQueue(shard shards.ShardID, cfg fair.Config, shared func() bool, congested func(bytes int) bool) *writeQueue {
	q := &writeQueue{
		shard: shard, shared: shared, congested: congested, start: shards.Now(),
		ledger: share.NewLedger(), moves: make(moveThrottles), usage: make(map[*share.Balance]share.Usage),
	}
	q.round = newProposerID()>>1 + 1 // not 0, and different from the rounds of other proposers
	q.calls = fair.New[*share.Balance, queuedCall](cfg, q.ledger.Platform())
	q.calls.SetPrice(func(c queuedCall) int { return min(c.balance.Estimate(), work.RequestUnitsMax) * effortBytes })
	q.ready.L = &q.mu
	return q
}

func (q *writeQueue) now() time.Duration { return shards.Now().Since(q.start) }

// push queues a call, or returns shards.ErrStopping or a *shards.BusyError.
func (q *writeQueue) push(c *shards.Call) error {
	key, now := share.Key{Tenant: c.Tenant, Renewals: machine.IsRenewal(c.Command)}, q.now()
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return shards.ErrStopping
	}
	balance := q.ledger.Use(key, min(c.Weight, fair.WeightMax), now)
	queued := queuedCall{Call: c, balance: balance}
	if c.Delay > 0 {
		queued.notBefore = now + c.Delay
	}
	if len(q.moves) > 0 && !q.throttle(&queued) {
		return &shards.BusyError{Shard: q.shard, Queue: "tenant", RetryAfter: throttleDelayMax / 4}
	}
	if err := q.calls.Push(balance, c.Weight, queued, c.Cost()); err != nil {
		queue := "shard"
		if errors.Is(err, fair.ErrTenantFull) {
			queue = "tenant"
		}
		return &shards.BusyError{Shard: q.shard, Queue: queue, RetryAfter: 50 * time.Millisecond}
	}
	if balance != q.ledger.Platform() {
		q.activeUntil = now + time.Second
	}
	if balance.Queued++; c.SubmitCork != nil {
		c.SubmitCork.Add(q)
	} else {
		q.ready.Signal()
	}
	return nil
}

// Uncork implements cork.Queue.
func (q *writeQueue) Uncork() { q.ready.Signal() }

// take waits for calls, and removes enough for one entry. The caller must pass them to finish. It returns no calls once the
// queue is closed and all calls are finished.
func (q *writeQueue) take(calls []queuedCall, most int) (_ []queuedCall, round uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(calls) == 0 {
		for q.roundEnded || !q.calls.Ready() {
			if q.closed && q.inFlight == 0 {
				return nil, 0
			}
			q.ready.Wait()
		}
		now, shared := q.now(), q.shared() && !q.closed
		calls = q.calls.TakeIf(calls, most, entryBytesMax, func(c queuedCall) bool {
			return (!shared || q.maySend(c.balance, now)) && (c.notBefore <= now || q.throttleEnded(c, now))
		})
		for i := range calls {
			c := &calls[i]
			c.expected, c.overRate = c.balance.Estimate(), c.RewriteRate > 0 && !c.balance.MayRewrite(now)
			c.balance.Queued--
			c.balance.InFlight += c.expected
		}
	}
	q.inFlight++
	return calls, q.round
}

// maySend reports whether a balance may add a call to an entry while other tenants are active. If not, the balance is resumed
// when one of its entries finishes, or when its pause is over.
func (q *writeQueue) maySend(b *share.Balance, now time.Duration) bool {
	if b.InFlight >= share.EntryEffort {
		return false
	}
	pause := b.Pause(now)
	// Values can be rewritten faster than they are flushed. A full store would stall the writes of all tenants.
	if bytes := b.ExpectedRewrite(now); pause == 0 && bytes >= largeRewriteBytes && q.congested(bytes) {
		pause = congestionPause
	}
	if pause > 0 {
		q.resumeAfter(b, pause)
	}
	return pause == 0
}

func (q *writeQueue) resumeAfter(b *share.Balance, pause time.Duration) {
	time.AfterFunc(pause, func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.calls.Resume(b)
		q.ready.Signal()
	})
}

// withdraw takes back a call that take returned, but that is left out of the entry.
func (q *writeQueue) withdraw(c queuedCall) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.release(c)
}

func (q *writeQueue) release(c queuedCall) {
	blocked := c.balance.InFlight >= share.EntryEffort
	if c.balance.InFlight -= c.expected; blocked {
		q.calls.Resume(c.balance)
	}
}

// finish records the outcome of an entry, which has no results if it failed. It takes over the calls that were deferred. The
// caller completes the others.
func (q *writeQueue) finish(calls []queuedCall, results []machine.Result, effort replica.Effort) {
	q.mu.Lock()
	for _, c := range calls {
		q.release(c)
	}
	q.charge(calls, results, effort)
	q.overtaken = q.overtaken || len(results) < len(calls) && len(q.deferred) > 0
	q.roundEnded = q.roundEnded || effort.EndedRound == q.round || len(q.deferred) > 0
	var dropped []queuedCall
	if q.inFlight--; q.inFlight == 0 && q.roundEnded {
		dropped = q.startRound()
	}
	if q.calls.Ready() || q.closed {
		q.ready.Broadcast()
	}
	q.mu.Unlock()
	for _, c := range dropped {
		c.Fail(&shards.NotLeaderError{Shard: q.shard})
	}
}

// charge debits the effort of an entry's commands from their balances, and collects the deferred calls.
func (q *writeQueue) charge(calls []queuedCall, results []machine.Result, effort replica.Effort) {
	now, waiting := q.now(), len(q.deferred) > 0
	for i := 0; i < len(results); {
		balance := calls[i].balance
		usage := q.usage[balance]
		for ; i < len(results) && calls[i].balance == balance; i++ {
			if isDeferred(results[i]) {
				balance.Queued++
				q.deferred = append(q.deferred, calls[i])
				continue
			}
			usage.Add(effort.Commands[i])
			balance.Rewrote(results[i].RewrittenBytes, calls[i].RewriteRate, now)
			// Renewals, expiry and the rejections of a quarantine do not wait for the next round, and overtake nothing.
			if waiting && !balance.Renewals && balance != q.ledger.Platform() && !machine.IsQuarantined(results[i].Err) {
				q.overtaken = true
			}
		}
		if usage != (share.Usage{}) {
			q.usage[balance] = usage
		}
	}
	shared := q.shared()
	for balance, usage := range q.usage {
		q.ledger.Charge(balance, usage, effort.UnitTime, now, shared)
	}
	clear(q.usage)
}

func isDeferred(r machine.Result) bool { return r.Err != nil && errors.Is(r.Err, machine.ErrDeferred) }

// startRound queues the deferred calls again, or returns them if they may have been overtaken.
func (q *writeQueue) startRound() (dropped []queuedCall) {
	if q.overtaken {
		dropped = q.deferred
	}
	for _, c := range slices.Backward(q.deferred) {
		if q.overtaken {
			c.balance.Queued--
			continue
		}
		c.Requeue()
		c.balance.Deferred()
		q.calls.PushFront(c.balance, c.Weight, c, c.Cost())
	}
	q.round, q.roundEnded, q.deferred, q.overtaken = q.round+1, false, nil, false
	return dropped
}

// chargeBackground debits the work of a tenant's timers.
func (q *writeQueue) chargeBackground(tenant tenancy.TenantID, effort int, took time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.ledger.Use(share.Key{Tenant: tenant}, 0, q.now()).ChargeBackground(effort, took)
}

// active reports whether a tenant has written to the shard within the last second.
func (q *writeQueue) active() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.now() < q.activeUntil
}

// close rejects new calls, and ends all pauses so that the queue drains.
func (q *writeQueue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	for paused := true; paused; {
		paused = q.calls.ResumeFirst()
	}
	q.ready.Broadcast()
}

// len returns the number of queued calls.
func (q *writeQueue) len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.calls.Len() + len(q.deferred)
}
