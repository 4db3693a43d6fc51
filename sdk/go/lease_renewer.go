package flotilla

import (
	"container/heap"
	"context"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/sdk/go/internal/pacing"
)

const (
	// A lease can be renewed up to TTL/earlyPart early, to batch it with others.
	earlyPart = 30
	// renewalsMax is how many leases are renewed in one round.
	renewalsMax = 20_000
)

// A leaseRenewer keeps a client's leases alive. One goroutine tracks the deadlines. Another sends renewals in
// rounds over one stream, and can block without delaying the first. Both run only while leases are held.
//
//	H1: A lease is reported as lost at most TTL minus notice after its last successful renewal was sent.
//	    The server's timer starts later, so there is no new owner before then. A lease that is only used
//	    for waiting is exempt: it protects nothing yet, and the server may keep it through an outage.
//	H2: Each lease is renewed after a third of its TTL, so that two attempts can fail.
type leaseRenewer struct {
	open  renewalOpener
	renew renewCall

	mu     sync.Mutex
	leases leaseHeap
	// due is a FIFO queue of leases to renew. Leases that have since been released are skipped.
	due     []*Lease
	changed chan struct{} // signaled when the next deadline changes
	hedging int           // calls in flight for overdue leases
	running bool
	closed  bool
	stop    context.CancelFunc // stops the goroutines

	done sync.WaitGroup
}

// renewalState is a lease's renewal schedule. It is protected by leaseRenewer.mu.
type renewalState struct {
	// index is the position in the heap, or -1 after removal.
	index int
	// renewAt is the time of the next renewal, and lostAt is the local expiration time.
	renewAt, lostAt time.Time
	// overdueAt is when to make a separate call, and hedges counts those since the last success.
	overdueAt time.Time
	hedges    int
	// awaiting disables lostAt while the lease is only used for waiting.
	awaiting bool
	// renewing is true while the lease is queued or in the current round.
	renewing bool
	// failures counts the attempts since the last success, and err is the latest error.
	failures int
	err      error
}

// next returns the lease's next deadline.
func (k *renewalState) next() time.Time {
	next := k.lostBy()
	if k.overdueAt.Before(next) {
		next = k.overdueAt
	}
	if k.renewing || next.Before(k.renewAt) {
		return next
	}
	return k.renewAt
}

// extend records a successful renewal. Responses can arrive out of order. The caller must hold leaseRenewer.mu.
func (l *Lease) extend(sent time.Time, ttl time.Duration) {
	p := &l.renewal
	if lostAt := sent.Add(ttl - l.notice); lostAt.After(p.lostAt) {
		p.lostAt = lostAt
	}
	p.renewAt = p.lostAt.Add(l.notice - ttl + nextRenewal(ttl))
	p.overdueAt, p.hedges = p.renewAt.Add(l.overdueAfter()), 0
}

// lostBy returns when to report the lease as lost unless it is renewed.
func (k *renewalState) lostBy() time.Time {
	if k.awaiting {
		return time.Unix(1<<40, 0) // effectively never
	}
	return k.lostAt
}

func newLeaseRenewer(open renewalOpener, renew renewCall) *leaseRenewer {
	return &leaseRenewer{open: open, renew: renew, changed: make(chan struct{}, 1), stop: func() {}}
}

// add starts renewing a lease. asked is when its grant or last renewal was sent.
func (k *leaseRenewer) add(l *Lease, asked time.Time) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.closed {
		return unreachable(ErrClosed, false)
	}
	l.renewal = renewalState{lostAt: asked.Add(l.ttl - l.notice), renewAt: asked.Add(firstRenewal(l.ttl))}
	l.renewal.overdueAt = l.renewal.renewAt.Add(l.overdueAfter())
	heap.Push(&k.leases, l)
	if !k.running {
		k.running = true
		ctx, stop := context.WithCancel(context.Background()) //nolint:forbidigo // leases outlive every call; close ends it
		k.stop = stop
		k.done.Go(func() { k.run(ctx) })
	}
	if l.renewal.index == 0 {
		k.signal()
	}
	return nil
}

// await disables local expiration until hold is called.
func (k *leaseRenewer) await(l *Lease) {
	k.change(l, func(p *renewalState) { p.awaiting = true })
}

// hold enables local expiration once the lease protects a resource. If too little time is left, it returns
// false, and the lease must be renewed first.
func (k *leaseRenewer) hold(l *Lease) (held bool) {
	k.change(l, func(p *renewalState) {
		held = time.Until(p.lostAt) > (l.ttl-l.notice)/4 // always true if renewals are on schedule
		p.awaiting = !held
	})
	return held
}

// renewed records a separate renewal that was sent at asked. A TTL of 0 means that the lease is gone.
func (k *leaseRenewer) renewed(l *Lease, asked time.Time, ttl time.Duration) {
	if ttl == 0 {
		k.remove(l)
		l.end(leaseLost(l.id, "does not exist or has expired", nil))
		return
	}
	k.change(l, func(*renewalState) { l.extend(asked, ttl) })
}

// lostBy returns a lease's local expiration time.
func (k *leaseRenewer) lostBy(l *Lease) time.Time {
	k.mu.Lock()
	defer k.mu.Unlock()
	return l.renewal.lostAt
}

// change updates a lease's schedule, unless the lease was removed.
func (k *leaseRenewer) change(l *Lease, do func(*renewalState)) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if l.renewal.index < 0 {
		return
	}
	do(&l.renewal)
	heap.Fix(&k.leases, l.renewal.index)
	if l.renewal.index == 0 {
		k.signal()
	}
}

// remove stops renewing a lease.
func (k *leaseRenewer) remove(l *Lease) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.drop(l)
	if len(k.leases) == 0 {
		k.signal()
	}
}

func (k *leaseRenewer) drop(l *Lease) {
	if l.renewal.index >= 0 {
		heap.Remove(&k.leases, l.renewal.index)
	}
}

func (k *leaseRenewer) signal() {
	select {
	case k.changed <- struct{}{}:
	default:
	}
}

// close drops all leases and waits for the goroutines to exit.
func (k *leaseRenewer) close() {
	k.mu.Lock()
	k.closed = true
	given := k.leases
	k.leases, k.due = nil, nil
	for _, l := range given {
		l.renewal.index = -1
	}
	k.stop()
	k.mu.Unlock()
	k.done.Wait()
	for _, l := range given {
		l.end(unreachable(ErrClosed, false))
	}
}

// run processes deadlines until no leases are left.
func (k *leaseRenewer) run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	r := newRenewalSender(k.open)
	var worker sync.WaitGroup
	worker.Go(func() { r.run(ctx) })
	defer worker.Wait()
	defer cancel()
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for busy := false; ; {
		now := time.Now()
		lost := k.collectDue(ctx, now)
		for _, l := range lost {
			l.end(leaseLost(l.id, "could not be renewed in time", l.renewal.err))
		}
		if !busy {
			if due := k.nextRound(); len(due) > 0 {
				r.begin <- due
				busy = true
			}
		}
		wait, ok := k.wait(now)
		if !ok {
			return
		}
		timer.Reset(wait)
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		case <-k.changed:
		case outcomes := <-r.end:
			busy = false
			k.reschedule(outcomes)
		}
	}
}

// collectDue removes lost leases, queues due leases and hedges overdue leases. If any lease is due, it includes those
// that are almost due.
func (k *leaseRenewer) collectDue(ctx context.Context, now time.Time) (lost []*Lease) {
	k.mu.Lock()
	defer k.mu.Unlock()
	var overdue []*Lease
	defer func() { k.hedge(ctx, overdue) }()
	begun := false
	for len(k.leases) > 0 {
		l := k.leases[0]
		until := now
		if begun {
			until = now.Add(l.ttl / earlyPart)
		}
		switch {
		case !l.renewal.lostBy().After(now):
			k.drop(l)
			lost = append(lost, l)
		case !l.renewal.renewing && !l.renewal.renewAt.After(until):
			l.renewal.renewing = true
			heap.Fix(&k.leases, 0)
			k.due = append(k.due, l)
			begun = true
		case !l.renewal.overdueAt.After(until):
			l.renewal.overdueAt = now.Add(l.overdueAfter())
			heap.Fix(&k.leases, 0)
			overdue = append(overdue, l)
			begun = true
		default:
			return lost
		}
	}
	return lost
}

// nextRound dequeues the leases for one round.
func (k *leaseRenewer) nextRound() (due []*Lease) {
	k.mu.Lock()
	defer k.mu.Unlock()
	n := 0
	for n < len(k.due) && len(due) < renewalsMax {
		if k.due[n].renewal.index >= 0 {
			due = append(due, k.due[n])
		}
		n++
	}
	if k.due = k.due[n:]; len(k.due) == 0 {
		k.due = nil
	}
	return due
}

// wait returns the time until the next deadline. If no leases are left, it marks the renewer as stopped and
// returns false.
func (k *leaseRenewer) wait(now time.Time) (d time.Duration, ok bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.leases) == 0 {
		k.running = false
		return 0, false
	}
	return k.leases[0].renewal.next().Sub(now), true
}

// reschedule reschedules leases after a round.
func (k *leaseRenewer) reschedule(outcomes []renewal) {
	k.mu.Lock()
	var gone []*Lease
	now := time.Now()
	for _, o := range outcomes {
		p := &o.lease.renewal
		if p.index < 0 {
			continue // released during the round
		}
		p.renewing = false
		switch {
		case o.err != nil:
			p.failures++
			p.err = o.err
			p.renewAt = now.Add(backoff(p.failures + 3)) // initially up to 80 ms
		case o.ttl == 0:
			gone = append(gone, o.lease)
			k.drop(o.lease)
			continue
		case o.ttl > 0:
			p.failures, p.err = 0, nil
			o.lease.extend(o.sent, o.ttl)
		default: // not sent in this round
			p.renewAt = now
		}
		heap.Fix(&k.leases, p.index)
	}
	k.mu.Unlock()
	for _, l := range gone {
		l.end(leaseLost(l.id, "does not exist or has expired", nil))
	}
}

// firstRenewal returns a jittered delay, to spread out leases that were granted together.
func firstRenewal(ttl time.Duration) time.Duration { return ttl/6 + pacing.FullJitter(ttl/6) }

// nextRenewal returns slightly less than a third of the TTL.
func nextRenewal(ttl time.Duration) time.Duration { return ttl*8/25 + pacing.FullJitter(ttl/75) }

// leaseHeap implements heap.Interface, ordered by next deadline.
type leaseHeap []*Lease

func (h leaseHeap) Len() int { return len(h) }

func (h leaseHeap) Less(i, j int) bool {
	return h[i].renewal.next().Before(h[j].renewal.next())
}

func (h leaseHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].renewal.index, h[j].renewal.index = i, j
}

// Push implements heap.Interface.
func (h *leaseHeap) Push(x any) {
	if l, ok := x.(*Lease); ok {
		l.renewal.index = len(*h)
		*h = append(*h, l)
	}
}

// Pop implements heap.Interface.
func (h *leaseHeap) Pop() any {
	last := len(*h) - 1
	l := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	l.renewal.index = -1
	return l
}
