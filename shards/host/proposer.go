package host

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/internal/scheduling/cork"
	"github.com/flotillakv/flotilla/internal/scheduling/waitlock"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host/internal/engine"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/raft/replica"
	"github.com/flotillakv/flotilla/tenancy"
)

// A proposer turns the calls of all tenants into entries of one shard's Raft log.
//
//	callers ──> writeQueue ──> dispatch (one at a time) ──> entry 1 ─┐
//	            by tenant      takes the waiting calls,     entry 2  ├─> Raft ─> replica.Applied
//	                           up to a limit                ...      ┘           completes the calls
//
// This is group commit. It maintains these invariants:
//
//	P1: the calls of one tenant run in the order in which they were submitted, except that renewals may overtake other calls.
//	P2: at most InFlightMax entries are in flight, apart from a limited volume of slow ones (see detach).
//	P3: every call that leaves the queue is completed exactly once, unless its caller has canceled it.
//	P4: a call succeeds only after its entry is committed and applied on this replica. It fails with an error other than
//	    shards.ErrOutcomeUnknown only if it can never be applied.
//
// P1 holds because the queue is FIFO for each tenant, and because the dispatch lock is held from taking calls until the engine
// has their entry. The engine appends entries in the order in which it receives them. The proposer never resends an entry, so a
// leader change can drop a call but cannot reorder or repeat it. Retries are the caller's job, and request IDs make them safe. Only
// a call that the state machine has deferred is proposed again. The comment on writeQueue explains how it keeps its position.
//
// P2 holds because each of the InFlightMax senders waits for its entry before it takes more calls. While all senders wait, calls
// accumulate in the queue. Entries therefore grow with the load, and a single caller never waits for a batch to fill. On a slow
// network, that would make calls wait for a large part of a round trip, so entries count as slow much sooner (see slowAfter).
//
// For P3, two goroutines can try to complete an entry: the apply goroutine with its results, and the sender with an error, for
// example after a timeout. Both must first remove the entry from the waiting map, and only one can succeed.
//
// For P4, results come only from the apply goroutine, which finds the calls by the proposer ID and sequence number in the entry's
// header. The ID is random for each start of the replica, so an entry from before a restart cannot match a new call. Errors are
// definite in two cases: the entry was never given to the engine (rejectedError), or the engine dropped it before appending it.
// After anything else, a new leader may still commit the entry, so its outcome is unknown.
type proposer struct {
	shard   shards.ShardID
	raft    engine.Proposer
	cfg     Config
	id      uint64
	clock   *replica.Clock
	metrics *shardMetrics
	// check returns an error if this replica must not propose commands.
	check func() error
	// overlap returns the shard's Host.OverlapInterval.
	overlap func() time.Duration
	// level returns the shard's feature level.
	level func() uint32
	queue *writeQueue

	// dispatch is held from taking calls off the queue until the engine has their entry, which ensures P1. Lock it before mu.
	dispatch waitlock.Mutex
	// proposing is set from before the leadership check until the engine has the entry. See shard.mayCampaign.
	proposing atomic.Bool
	// lastSlowAt is when the latest entry becomes slow, on a slow network. The dispatch lock guards it.
	lastSlowAt time.Time
	// buffers holds the memory in which entries are encoded. It is a pool so that an idle shard keeps none.
	buffers sync.Pool

	mu sync.Mutex
	// waiting has the entries in flight, by sequence number.
	waiting  map[uint64]entryCalls
	sequence uint64
	// Closing settled makes the senders stop waiting for the entries that are in flight. See beginSettling.
	settled chan struct{}

	senders sync.WaitGroup
	// detached is the total weight of the slow entries that are awaited in the background (see detach). An entry's weight is
	// roughly its size in bytes.
	detached atomic.Int64
}

// entryCalls has the calls of one log entry, and their shared timings.
type entryCalls struct {
	calls []queuedCall
	times *shards.EntryTimes
}

func newProposerID() uint64 {
	var b [8]byte
	rand.Read(b[:]) // rand.Read never fails
	return binary.LittleEndian.Uint64(b[:])
}

func newProposer(
	shard shards.ShardID, raft engine.Proposer, cfg Config, id uint64, clock *replica.Clock, m *shardMetrics,
	check func() error, overlap func() time.Duration, level func() uint32, queue *writeQueue,
) *proposer {
	p := &proposer{
		shard: shard, raft: raft, cfg: cfg, id: id, clock: clock, metrics: m, check: check, overlap: overlap,
		level: level, queue: queue,
		waiting: make(map[uint64]entryCalls), settled: make(chan struct{}),
	}
	for range cfg.InFlightMax {
		p.senders.Go(p.send)
	}
	return p
}

// submit queues a call. If it returns an error, the call's Done function is never called.
func (p *proposer) submit(c *shards.Call) error {
	if err := p.check(); err != nil {
		return err
	}
	if c.Deadline.IsZero() {
		c.Deadline = time.Now().Add(p.cfg.ProposeTimeout)
	}
	err := p.queue.push(c)
	if err != nil && !errors.Is(err, shards.ErrStopping) {
		p.metrics.refused.Inc()
	}
	return err
}

// close rejects new calls, and waits until the queued calls are completed.
func (p *proposer) close() {
	p.queue.close()
	p.senders.Wait()
}

// send proposes one entry at a time, until the proposer is closed and drained. InFlightMax goroutines run it.
func (p *proposer) send() {
	var calls []queuedCall
	slow := time.NewTimer(0)
	for {
		var e sentEntry
		var err error
		calls, e, err = p.dispatchOne(calls)
		if len(calls) == 0 {
			return
		}

		if err == nil {
			slow.Reset(e.slowAfter)
			err = p.wait(e, slow.C)
			slow.Stop()
		}
		if errors.Is(err, errEntrySlow) {
			if p.detach(calls, e) {
				calls = nil
				continue
			}
			err = p.wait(e, nil)
		}

		if p.finish(calls, e, err); err != nil {
			// Do not reuse the slice. The apply goroutine may have removed the entry from the waiting map first (P3), and may
			// still be reading its calls.
			calls = nil
		}
	}
}

func (p *proposer) finish(calls []queuedCall, e sentEntry, err error) {
	p.measure(calls)
	if err != nil {
		p.fail(e.sequence, err)
	}
}

const (
	// On a fast network, an entry counts as slow once it has been in flight for the election timeout divided by slowEntryFraction.
	slowEntryFraction = 10
	// detachedWeightMax limits the total size of the slow entries that are awaited in the background (see detach). The limit is
	// low because tenants are treated fairly only while their calls are in the queue. The more entries Raft already has, the
	// longer a quiet tenant's call waits behind a busy tenant's.
	detachedWeightMax = 2 * entryBytesMax
	entryWeightMin    = detachedWeightMax / 32
)

var errEntrySlow = errors.New("the entry is still in flight")

// slowAfter returns the time after which a new entry counts as slow. On a slow network, entries become slow one overlap interval
// apart. The senders are therefore released at an even pace, and a call waits for at most one interval. The caller holds the
// dispatch lock.
func (p *proposer) slowAfter() time.Duration {
	interval := p.overlap()
	if interval == 0 {
		return p.cfg.ElectionTimeout / slowEntryFraction
	}
	// Entries that complete before they become slow must not push the time ever further ahead.
	now := time.Now()
	after := min(max(p.lastSlowAt.Sub(now), 0)+interval, time.Duration(p.cfg.InFlightMax)*interval)
	p.lastSlowAt = now.Add(after)
	return after
}

// detach hands the wait for a slow entry to a background goroutine, so that the sender can propose the next entry. It returns
// false if that would exceed detachedWeightMax. Without this, a few small entries on a slow disk or network would occupy all
// senders, and double the latency of the calls queued behind them.
func (p *proposer) detach(calls []queuedCall, e sentEntry) bool {
	weight := int64(max(e.bytes, len(calls)*entryBytesMax/p.cfg.EntryCommandsMax, entryWeightMin))
	if p.detached.Add(weight) > detachedWeightMax {
		p.detached.Add(-weight)
		return false
	}
	p.senders.Go(func() {
		defer p.detached.Add(-weight)
		p.finish(calls, e, p.wait(e, nil))
	})
	return true
}

// measure records how long calls were queued, and logs the slow ones. The sender does this after the calls are completed,
// so that it adds no latency.
func (p *proposer) measure(calls []queuedCall) {
	for _, c := range calls {
		p.measureOne(c.Call)
	}
}

func (p *proposer) measureOne(c *shards.Call) {
	times, _ := c.Times()
	p.metrics.queued.Observe(times.Queued.Seconds())
	p.cfg.Slow.TellCall(p.shard, c, times)
}

// sentEntry is a log entry that has been proposed, and whose outcome is not known yet.
type sentEntry struct {
	sequence, round uint64
	bytes           int
	slowAfter       time.Duration
	request         engine.Request
	settled         <-chan struct{}
}

// wait waits for the outcome of an entry, and returns nil if the entry was applied. It returns errEntrySlow if the given timer
// channel fires first.
func (p *proposer) wait(e sentEntry, slow <-chan time.Time) error {
	select {
	case <-slow:
		return errEntrySlow
	case result := <-e.request.Done():
		return p.outcomeError(e.request.Finish(&result))
	case <-e.settled:
		return fmt.Errorf("%w: another replica leads the shard", shards.ErrOutcomeUnknown)
	}
}

// beginSettling returns a function that stops waiting for the entries that are in flight now, and reports their outcome
// as unknown. Later entries are not affected.
func (p *proposer) beginSettling() (giveUp func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	settled := p.settled
	p.settled = make(chan struct{})
	return func() { close(settled) }
}

// dispatchOne takes the next calls and proposes them as one entry. It returns no calls once the proposer is closed and drained.
func (p *proposer) dispatchOne(buf []queuedCall) (calls []queuedCall, e sentEntry, err error) {
	p.dispatch.Lock()
	defer p.dispatch.Unlock()
	if calls, e = p.next(buf); len(calls) == 0 {
		return nil, e, nil
	}

	p.proposing.Store(true)
	defer p.proposing.Store(false)
	// Leadership may have moved while the calls were queued.
	if err := p.check(); err != nil {
		return calls, e, err
	}

	buffer, _ := p.buffers.Get().(*[]byte)
	if buffer == nil {
		buffer = new([]byte)
	}
	defer p.buffers.Put(buffer)
	entry := p.encode((*buffer)[:0], calls, e)
	*buffer = entry
	e.bytes, e.slowAfter = len(entry), p.slowAfter()
	if e.request, err = p.raft.Propose(entry, p.cfg.ProposeTimeout); err != nil {
		return calls, e, p.rejectedError(err)
	}
	return calls, e, nil
}

// next waits for calls, and registers them as the next entry.
func (p *proposer) next(buf []queuedCall) ([]queuedCall, sentEntry) {
	for {
		taken, round := p.queue.take(buf[:0], p.cfg.EntryCommandsMax)
		if len(taken) == 0 {
			return nil, sentEntry{}
		}
		if !hasRounds(p.level()) {
			round = 0
		}
		times := &shards.EntryTimes{Taken: shards.Now()}
		for _, c := range taken {
			c.Enter(times)
		}
		if calls := p.dropExpired(taken); len(calls) > 0 {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.sequence++
			// calls shares its memory with buf. The waiting map can hold it without a copy, because the sender reuses buf only
			// after this log entry is completed.
			p.waiting[p.sequence] = entryCalls{calls, times}
			return calls, sentEntry{sequence: p.sequence, round: round, settled: p.settled}
		}
		p.queue.finish(nil, nil, replica.Effort{})
		buf = taken
	}
}

// dropExpired filters out the calls that are canceled, past their deadline or over their byte rate, and returns the rest. It
// completes them with an error, which runs their callbacks, so mu must not be held.
func (p *proposer) dropExpired(calls []queuedCall) []queuedCall {
	now := time.Now()
	kept := calls[:0]
	for _, c := range calls {
		switch {
		case !c.Take(): // the caller has canceled the call
		case now.After(c.Deadline):
			p.measureOne(c.Call)
			c.Fail(context.DeadlineExceeded)
		case c.overRate:
			p.metrics.refused.Inc()
			c.Fail(&tenancy.QuotaError{Limit: "bytes_per_second", Value: c.RewriteRate, RetryAfter: time.Second})
		default:
			kept = append(kept, c)
			continue
		}
		p.queue.withdraw(c)
	}
	return kept
}

func (p *proposer) encode(dst []byte, calls []queuedCall, e sentEntry) []byte {
	size := 64
	for _, c := range calls {
		size += len(c.Command) + 4
	}
	p.cfg.Time.Confirm()
	entry := machine.AppendHeader(slices.Grow(dst, size), machine.Header{
		Proposer: p.id, Sequence: e.sequence, Round: e.round, TimeMS: uint64(p.cfg.clusterTime().UnixMilli()), ClockMS: p.clock.NowMS(),
	})
	for _, c := range calls {
		entry = machine.AppendCommand(entry, c.Command)
	}
	p.metrics.entries.Inc()
	p.metrics.commands.Add(float64(len(calls)))
	return entry
}

// applied completes the calls of an entry that has this proposer's ID. The last argument is the time at which the replica started
// to apply the entry.
func (p *proposer) applied(sequence uint64, results []machine.Result, effort replica.Effort, began shards.Moment) {
	e := p.release(sequence)
	if len(e.calls) == 0 {
		return
	}
	e.times.Applied(began)
	p.metrics.logged.Observe(began.Since(e.times.Taken).Seconds())
	// Finish first, so that a caller's next call is priced by this entry, and is not sent in a round that has ended.
	p.queue.finish(e.calls, results, effort)
	together := cork.For(len(e.calls))
	defer together.Release()
	for i, c := range e.calls {
		if isDeferred(results[i]) {
			p.metrics.deferred.Inc()
		} else {
			c.DoneCork = together
			c.Complete(results[i])
		}
	}
}

func (p *proposer) fail(sequence uint64, err error) {
	p.metrics.failed.Inc()
	calls := p.release(sequence).calls
	if len(calls) > 0 {
		p.queue.finish(calls, nil, replica.Effort{})
	}
	for _, c := range calls {
		c.Fail(err)
	}
}

// release removes an entry from the waiting map and returns its calls. A second call for the same entry returns no calls, so that
// each call is completed only once (P3).
func (p *proposer) release(sequence uint64) entryCalls {
	p.mu.Lock()
	defer p.mu.Unlock()
	e := p.waiting[sequence]
	delete(p.waiting, sequence)
	return e
}

// outcomeError returns the error for the callers of an entry that the engine has accepted (P4).
func (p *proposer) outcomeError(outcome engine.Outcome) error {
	switch outcome {
	case engine.Completed:
		return nil
	case engine.Dropped:
		return &shards.NotLeaderError{Shard: p.shard}
	case engine.TimedOut:
		return fmt.Errorf("%w: it was not applied in time", shards.ErrOutcomeUnknown)
	case engine.Stopped:
		return fmt.Errorf("%w: the replica stopped", shards.ErrOutcomeUnknown)
	default:
		return fmt.Errorf("%w: it was aborted", shards.ErrOutcomeUnknown)
	}
}

// rejectedError returns the error for the callers of an entry that the engine has not accepted (P4).
func (p *proposer) rejectedError(err error) error {
	switch {
	case errors.Is(err, engine.ErrBusy):
		return &shards.BusyError{Shard: p.shard, Queue: "log", RetryAfter: 100 * time.Millisecond}
	case errors.Is(err, engine.ErrNotReady):
		return &shards.NotLeaderError{Shard: p.shard}
	case errors.Is(err, engine.ErrNotFound):
		return notFound(p.shard)
	case errors.Is(err, engine.ErrClosed):
		return shards.ErrStopping
	default:
		return fmt.Errorf("propose to shard %d: %w: %w", p.shard, shards.ErrOutcomeUnknown, err)
	}
}
