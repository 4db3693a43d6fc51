// Package turns limits the concurrency of long reads, and shares the slots fairly among tenants.
package turns

import (
	"container/list"
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/fair"
	"github.com/flotillakv/flotilla/tenancy"
)

// Turns keeps long reads from using all CPUs, by making each long read wait for one of a limited number of slots.
//
// The cost of a read cannot be predicted from its request. A range may hold three keys or a million, and the request's limit does
// not count the deleted keys that must be skipped. Each read therefore starts without a slot, and periodically calls an
// interruption check (mvcc.ReadLimits.Interrupted). After shortChecks such checks, it needs a slot. If none is free, the read
// aborts, waits for a slot and starts again, which wastes less than a millisecond of work. Short reads never wait.
//
// Counting a million keys would hold a slot for most of a second. After longChecks checks, a read is therefore classified as very
// long (vast). It releases its slot and takes a slot from a second pool. If that pool has no free slot, the read waits for one
// and starts again.
//
// U1: at most Turns.max reads hold an ordinary slot, and half as many reads may hold a slot for very long reads. Each tenant
// holds at most one slot in total.
//
// U2: a tenant's reads get slots in arrival order, and tenants are served round-robin. A read therefore waits for at most one
// long read of each other tenant. A read waits for a very long read in only two cases: if it is very long itself, or if the very
// long read belongs to its own tenant.
//
// U3: a tenant has a wait queue exactly while it holds or waits for a slot.
type Turns struct {
	max  int
	vast *Turns // the pool for very long reads; nil in that pool itself

	mu    sync.Mutex
	taken int
	lines map[tenancy.TenantID]*tenantQueue
	// ready holds the queues of the tenants that are waiting and hold no slot, in the order in which they will get one. It is
	// empty while any slot is free.
	ready   list.List // a list of *tenantQueue values
	waiting int       // number of waiting reads of all tenants
}

// tenantQueue is one tenant's wait queue for long reads.
type tenantQueue struct {
	tenant tenancy.TenantID
	// reads holds a chan struct{} for each waiting read. The channel is closed when the read gets a slot.
	reads list.List
	// ready is this queue's element in Turns.ready. It is nil while one of the tenant's reads holds a slot.
	ready *list.Element
	// yielded is true if the tenant's running read has released its slot in order to move to the pool for very long reads. The
	// tenant's other reads still wait for that read to finish.
	yielded bool
}

// turnsLineMax limits the waiting reads of one tenant, and turnsWaitingMax those of all tenants. A tenant that already has
// waiting reads is also limited to its fair.Share of the free capacity, so that many tenants with long queues cannot lock out
// others.
const (
	turnsLineMax    = 512
	turnsWaitingMax = 8192
)

// turnRetryAfter is the suggested retry delay for a read that is rejected because the wait queue is full.
const turnRetryAfter = 200 * time.Millisecond

// New returns a limiter with the given number of slots.
func New(most int) *Turns {
	vast := &Turns{max: (most + 1) / 2, lines: make(map[tenancy.TenantID]*tenantQueue)}
	return &Turns{max: most, vast: vast, lines: make(map[tenancy.TenantID]*tenantQueue)}
}

// A read counts as long after shortChecks interruption checks, and as very long (vast) after longChecks checks, which take a few
// milliseconds.
const (
	shortChecks = 8
	longChecks  = 128
)

// ErrLong means that a read turned out to be long, and no slot was free.
var ErrLong = errors.New("the read needs a slot")

// ShortOnly returns an interruption check for a read that cannot wait for a slot. The check returns ErrLong once the read has
// become a long read.
func ShortOnly() func() error {
	checks := 0
	return func() error {
		if checks++; checks >= shortChecks {
			return ErrLong
		}
		return nil
	}
}

// A ReadFunc performs a read. It must periodically call the function that it is given. If that function returns an error, the
// read must abort with that error.
type ReadFunc func(interrupted func() error) (proto.Message, error)

// Briefly starts a read without a slot, and takes a slot if the read turns out to be long. It never waits for a slot: if none is
// free, it returns ErrLong.
func (t *Turns) Briefly(ctx context.Context, tenant tenancy.TenantID, read ReadFunc) (proto.Message, error) {
	held, taken, checks := turn{turns: t, tenant: tenant}, false, 0
	defer func() {
		if taken {
			held.end()
		}
	}()
	return read(func() error {
		if taken {
			return held.check(ctx)
		}
		runtime.Gosched() // the read may still turn out to be short, so it only yields the CPU and does not sleep
		if checks++; checks < shortChecks || ctx.Err() != nil {
			return ctx.Err()
		}
		if taken = t.Try(tenant); !taken {
			return ErrLong
		}
		return nil
	})
}

// AtLength waits for a slot, and then runs the read. If the read turns out to be very long and has to wait for a slot in the
// second pool, it runs a second time. AtLength returns the read's error, ctx's error, or a *shards.BusyError if the wait queue
// is full.
func (t *Turns) AtLength(ctx context.Context, tenant tenancy.TenantID, shard shards.ShardID, read ReadFunc) (proto.Message, error) {
	if err := t.Take(ctx, tenant, shard); err != nil {
		return nil, err
	}
	held := turn{turns: t, tenant: tenant}
	defer held.end()
	interrupted := func() error { return held.check(ctx) }
	if response, err := read(interrupted); !errors.Is(err, ErrLong) {
		return response, err
	}
	if err := t.vast.Take(ctx, tenant, shard); err != nil {
		return nil, err
	}
	held.vast = true
	return read(interrupted)
}

// A turn is the slot that a long read holds.
type turn struct {
	turns  *Turns
	tenant tenancy.TenantID
	checks int
	vast   bool // true if the slot is from the pool for very long reads
}

// check is the interruption check of a read that holds a slot. When the read becomes very long, check moves it to the pool for
// very long reads, or returns ErrLong if that pool has no free slot.
func (h *turn) check(ctx context.Context) error {
	if h.checks++; h.checks >= longChecks && !h.vast {
		h.turns.yieldSlot(h.tenant)
		if h.vast = h.turns.vast.Try(h.tenant); !h.vast {
			return ErrLong
		}
	}
	giveWay(ctx)
	return ctx.Err()
}

func (h *turn) end() {
	if h.vast {
		h.turns.vast.End(h.tenant)
	}
	h.turns.End(h.tenant)
}

// yieldSlot releases a tenant's slot to other tenants. The same tenant's other reads keep waiting until End is called.
func (t *Turns) yieldSlot(tenant tenancy.TenantID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if line := t.lines[tenant]; !line.yielded {
		line.yielded = true
		t.taken--
		t.grant()
	}
}

// A long read detects CPU contention by measuring how long it takes to get the CPU back after yielding it. If that takes longer
// than crowdedAfter, the read also sleeps for the same length of time, but no longer than restMax.
const (
	crowdedAfter = 100 * time.Microsecond
	restMax      = 5 * time.Millisecond
)

// giveWay yields to goroutines waiting for the CPU.
func giveWay(ctx context.Context) {
	start := time.Now()
	runtime.Gosched()
	if away := time.Since(start); away > crowdedAfter {
		pacing.Sleep(ctx, min(away, restMax))
	}
}

// Try takes a slot if one is free and the tenant has no other long read. If it returns true, the caller must call End.
func (t *Turns) Try(tenant tenancy.TenantID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.taken >= t.max || t.lines[tenant] != nil {
		return false
	}
	t.lines[tenant] = &tenantQueue{tenant: tenant}
	t.taken++
	return true
}

// Take waits for a slot. If it succeeds, the caller must call End.
func (t *Turns) Take(ctx context.Context, tenant tenancy.TenantID, shard shards.ShardID) error {
	if t.Try(tenant) {
		return nil
	}
	line, read, err := t.join(tenant, shard)
	if err != nil {
		return err
	}
	granted, _ := read.Value.(chan struct{})
	select {
	case <-granted:
		return nil
	case <-ctx.Done():
		t.leave(line, read)
		return fmt.Errorf("wait for a long read slot: %w", context.Cause(ctx))
	}
}

// join adds a read to its tenant's wait queue.
func (t *Turns) join(tenant tenancy.TenantID, shard shards.ShardID) (*tenantQueue, *list.Element, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	line := t.lines[tenant]
	if !t.canQueue(line) {
		return nil, nil, &shards.BusyError{Shard: shard, Queue: "long reads", RetryAfter: turnRetryAfter}
	}
	if line == nil {
		line = &tenantQueue{tenant: tenant}
		line.ready = t.ready.PushBack(line)
		t.lines[tenant] = line
	}
	read := line.reads.PushBack(make(chan struct{}))
	t.waiting++
	t.grant() // a slot may have become free since Try failed
	return line, read, nil
}

// canQueue reports whether a tenant's wait queue can accept another read. The queue is nil if the tenant has none yet. The
// caller must hold mu.
func (t *Turns) canQueue(line *tenantQueue) bool {
	waiting := 0
	if line != nil {
		waiting = line.reads.Len()
	}
	return fair.Fits(waiting, 1, t.waiting, turnsLineMax, turnsWaitingMax)
}

// leave removes a canceled read from its wait queue. If the read was granted a slot in the meantime, leave releases it.
func (t *Turns) leave(line *tenantQueue, read *list.Element) {
	t.mu.Lock()
	defer t.mu.Unlock()
	granted, _ := read.Value.(chan struct{})
	select {
	case <-granted:
		t.release(line)
		return
	default:
	}
	line.reads.Remove(read)
	t.waiting--
	if line.reads.Len() == 0 && line.ready != nil {
		t.ready.Remove(line.ready)
		delete(t.lines, line.tenant)
	}
}

// End releases the tenant's slot.
func (t *Turns) End(tenant tenancy.TenantID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.release(t.lines[tenant])
}

// release frees a tenant's slot, and grants it to the next tenant that is waiting. The caller must hold mu.
func (t *Turns) release(line *tenantQueue) {
	if !line.yielded {
		t.taken--
	}
	line.yielded = false
	if line.reads.Len() == 0 {
		delete(t.lines, line.tenant)
	} else {
		line.ready = t.ready.PushBack(line)
	}
	t.grant()
}

// Count returns the number of reads that hold a slot, and the number that are waiting for one.
func (t *Turns) Count() (running, waiting int) {
	if t.vast != nil {
		running, waiting = t.vast.Count()
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return running + t.taken, waiting + t.waiting
}

// grant assigns the free slots to waiting reads. The caller must hold mu.
func (t *Turns) grant() {
	for t.taken < t.max && t.ready.Len() > 0 {
		line, _ := t.ready.Remove(t.ready.Front()).(*tenantQueue)
		line.ready = nil
		granted, _ := line.reads.Remove(line.reads.Front()).(chan struct{})
		t.taken++
		t.waiting--
		close(granted)
	}
}
