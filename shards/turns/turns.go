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

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/fair"
	"github.com/flotillakv/flotilla/tenancy"
)

// Turns keeps long reads from using all CPUs, by making each wait for a slot. A request does not reveal its
// cost: a range may hold three keys or a million, and a limit ignores deleted keys. Each read therefore
// starts without a slot, and needs one at its shortAsks-th interruption check
// (mvcc.ReadLimits.Interrupted). If none is free, it aborts, wasting under a millisecond, and restarts with
// a slot. Short reads never wait.
//
// Counting a million keys would hold a slot for much of a second. At the longAsks-th check, a read
// therefore becomes vast: it trades its slot for one in a second pool, and restarts if it has to wait.
//
// U1: at most max reads have a slot, half as many have a vast slot, and each tenant has at most one of
// either.
//
// U2: a tenant's reads get slots in arrival order, and tenants are served round-robin. A read thus waits
// for one long read per other tenant, and for a vast read only if it or an earlier read of its tenant is
// vast.
//
// U3: a tenant has a wait queue exactly while it holds or waits for a slot.
type Turns struct {
	max  int
	vast *Turns // nil in the turns of vast reads

	mu    sync.Mutex
	taken int
	lines map[tenancy.TenantID]*tenantQueue
	// ready are the lines that wait and have no turn, in the order in which they
	// get one. It is empty while turns are free.
	ready   list.List // of *tenantQueue
	waiting int       // reads in all lines
}

// tenantQueue is the long reads of one tenant.
type tenantQueue struct {
	tenant tenancy.TenantID
	// reads are those that wait, each a chan struct{} that is closed when its turn
	// comes.
	reads list.List
	// ready is the line's place among those that are ready; nil while one of its
	// reads has a turn.
	ready *list.Element
	// yielded says that its read is vast, and has given its turn to others. The line waits for it all the same.
	yielded bool
}

// Of the long reads that wait at the same time, turnsLineMax may be of one tenant,
// and turnsWaitingMax of all. A tenant of which some wait may have as many as its
// fair.Share of what is left free, so that many tenants with long lines leave places
// for others.
const (
	turnsLineMax    = 512
	turnsWaitingMax = 8192
)

// turnRetryAfter is when a read that found no place in line may be tried again.
const turnRetryAfter = 200 * time.Millisecond

// New makes turns. most is how many can be taken at a time.
func New(most int) *Turns {
	vast := &Turns{max: (most + 1) / 2, lines: make(map[tenancy.TenantID]*tenantQueue)}
	return &Turns{max: most, vast: vast, lines: make(map[tenancy.TenantID]*tenantQueue)}
}

// shortAsks and longAsks limit the interruption checks of a short and a long read. The latter takes a few
// milliseconds.
const (
	shortAsks = 8
	longAsks  = 128
)

// ErrLong says that a read turned out to be long, and found no turn.
var ErrLong = errors.New("the read needs a slot")

// ShortOnly returns the interrupted function for a read that cannot wait for a slot. It returns ErrLong once the read is long.
func ShortOnly() func() error {
	asks := 0
	return func() error {
		if asks++; asks >= shortAsks {
			return ErrLong
		}
		return nil
	}
}

// ReadFunc reads. It asks interrupted from time to time, and ends with its error.
type ReadFunc func(interrupted func() error) (proto.Message, error)

// Briefly reads without a turn, and takes one when the read turns out to be long. If
// none is free then, its error is ErrLong.
func (t *Turns) Briefly(ctx context.Context, tenant tenancy.TenantID, read ReadFunc) (proto.Message, error) {
	held, taken, asks := turn{turns: t, tenant: tenant}, false, 0
	defer func() {
		if taken {
			held.end()
		}
	}()
	return read(func() error {
		if taken {
			return held.goOn(ctx)
		}
		runtime.Gosched() // a read that may be short gives way, and does not rest
		if asks++; asks < shortAsks || ctx.Err() != nil {
			return ctx.Err()
		}
		if taken = t.Try(tenant); !taken {
			return ErrLong
		}
		return nil
	})
}

// AtLength waits for a turn, and reads; twice if the read is vast and has to wait again.
// Errors are those of the read, that ctx ended, and a *shards.BusyError for the shard.
func (t *Turns) AtLength(ctx context.Context, tenant tenancy.TenantID, shard shards.ShardID, read ReadFunc) (proto.Message, error) {
	if err := t.Take(ctx, tenant, shard); err != nil {
		return nil, err
	}
	held := turn{turns: t, tenant: tenant}
	defer held.end()
	interrupted := func() error { return held.goOn(ctx) }
	if response, err := read(interrupted); !errors.Is(err, ErrLong) {
		return response, err
	}
	if err := t.vast.Take(ctx, tenant, shard); err != nil {
		return nil, err
	}
	held.vast = true
	return read(interrupted)
}

// turn is what a long read holds.
type turn struct {
	turns  *Turns
	tenant tenancy.TenantID
	asks   int
	vast   bool // it has the turn of a vast read
}

// goOn is the interruption check. It returns ErrLong if a vast read gets no slot.
func (h *turn) goOn(ctx context.Context) error {
	if h.asks++; h.asks >= longAsks && !h.vast {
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

// yieldSlot releases a tenant's slot. Its own reads keep waiting until End.
func (t *Turns) yieldSlot(tenant tenancy.TenantID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if line := t.lines[tenant]; !line.yielded {
		line.yielded = true
		t.taken--
		t.grant()
	}
}

// A long read detects CPU contention by how long a yield takes. From crowdedAfter on, it pauses for as long
// again, up to restMax.
const (
	crowdedAfter = 100 * time.Microsecond
	restMax      = 5 * time.Millisecond
)

// giveWay yields to goroutines waiting for the CPU.
func giveWay(ctx context.Context) {
	start := time.Now()
	runtime.Gosched()
	if away := time.Since(start); away > crowdedAfter {
		select {
		case <-time.After(min(away, restMax)):
		case <-ctx.Done():
		}
	}
}

// Try takes a turn if one is free.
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

// Take waits for a turn. Then End must be called.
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

// join adds a read to its tenant's line.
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
	t.grant() // a turn may have become free
	return line, read, nil
}

// canQueue reports whether one more read may wait in a line, nil for a tenant without. It
// needs mu.
func (t *Turns) canQueue(line *tenantQueue) bool {
	waiting := 0
	if line != nil {
		waiting = line.reads.Len()
	}
	return fair.Fits(waiting, 1, t.waiting, turnsLineMax, turnsWaitingMax)
}

// leave takes a read out of its line that waits no more, or gives its turn back if
// that has come.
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

// End gives a turn back.
func (t *Turns) End(tenant tenancy.TenantID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.release(t.lines[tenant])
}

// release takes a line its turn, and gives it to the one that is next. It needs mu.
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

// Count is how many reads have a turn, and how many wait for one.
func (t *Turns) Count() (running, waiting int) {
	if t.vast != nil {
		running, waiting = t.vast.Count()
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return running + t.taken, waiting + t.waiting
}

// grant gives out the turns that are free. It needs mu.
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
