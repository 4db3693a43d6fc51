package bench

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const (
	// rangeKeys is how many keys the range workload reads at once.
	rangeKeys = 100
	// leaseTTL is that of the lease on which a caller takes its locks.
	leaseTTL = time.Minute
)

// A Workload is one kind of operation.
type Workload struct {
	Name string
	// About says what one operation is.
	About string
	// Reads is that the keys must be there: see Bench.Load.
	Reads bool

	// prepare is not measured, and may be nil. What it begins ends with its context.
	prepare func(*caller, context.Context) error
	// operate fails on an incorrect response.
	operate func(*caller, context.Context) error
}

// Workloads are all that there are.
func Workloads() []Workload {
	return []Workload{
		{Name: "put", About: "write a key", operate: (*caller).put},
		{Name: "get", About: "read a key, linearizably", Reads: true, operate: (*caller).get},
		{Name: "put-get", About: "write a key, then read it back", operate: (*caller).putGet},
		{Name: "txn", About: "compare and swap a key by revision", prepare: (*caller).prepareSwap, operate: (*caller).swap},
		{Name: "range", About: "read 100 keys in order, with their values", Reads: true, operate: (*caller).readRange},
		{Name: "watch", About: "write a key, and wait for its watch event", prepare: (*caller).beginWatch, operate: (*caller).putWatched},
		{Name: "lock", About: "acquire and release an uncontended lock", prepare: (*caller).holdLease, operate: (*caller).lock},
		{Name: "queue", About: "send a message, receive one, and acknowledge it", operate: (*caller).passMessage},
	}
}

// A caller makes one operation after the other.
type caller struct {
	*Bench
	id     int
	random *rand.Rand

	revision uint64 // of the key that it swaps
	// shown is the watch's last revision, and news signals changes to it. ended reports why the watch stopped.
	shown atomic.Uint64
	news  chan struct{}
	ended chan error
	lease *flotilla.Lease
	// lockName changes after an error, which may have left the lock held.
	lockName uint64
	// sent is that it has sent a message and not yet received one.
	sent bool
}

func (b *Bench) caller(id int) *caller {
	return &caller{Bench: b, id: id, random: rand.New(rand.NewPCG(rand.Uint64(), 0))} //nolint:gosec // it chooses keys, and guards nothing
}

func keyName(number int) string { return fmt.Sprintf("key/%08d", number) }

// own is a name that no other caller uses.
func (c *caller) own(prefix string) string { return fmt.Sprintf("%s/%d", prefix, c.id) }

func (c *caller) value() []byte { return c.values[c.random.IntN(valueBytesMax):][:c.cfg.ValueBytes] }

func (c *caller) put(ctx context.Context) error {
	_, err := c.measured.KV.Put(ctx, keyName(c.random.IntN(c.cfg.Keys)), c.value(), nil)
	return err
}

func (c *caller) get(ctx context.Context) error {
	kv, err := c.measured.KV.Get(ctx, keyName(c.random.IntN(c.cfg.Keys)), nil)
	if err == nil && len(kv.Value) != c.cfg.ValueBytes {
		return fmt.Errorf("%s has %d bytes, not %d", kv.Key, len(kv.Value), c.cfg.ValueBytes)
	}
	return err
}

func (c *caller) putGet(ctx context.Context) error {
	key := keyName(c.id + c.cfg.Callers*c.random.IntN(max(c.cfg.Keys/c.cfg.Callers, 1)))
	put, err := c.measured.KV.Put(ctx, key, c.value(), nil)
	if err != nil {
		return err
	}
	kv, err := c.measured.KV.Get(ctx, key, nil)
	if err == nil && kv.ModRevision < put.Revision {
		return fmt.Errorf("%s was read at revision %d after it was written at %d", key, kv.ModRevision, put.Revision)
	}
	return err
}

func (c *caller) prepareSwap(ctx context.Context) error {
	put, err := c.retrying.KV.Put(ctx, c.own("txn"), c.value(), nil)
	if err == nil {
		c.revision = put.Revision
	}
	return err
}

func (c *caller) swap(ctx context.Context) error {
	key := c.own("txn")
	result, err := c.measured.KV.Txn(ctx, flotilla.Txn{
		If:   []flotilla.Condition{flotilla.IfModRevision(key, flotilla.Equal, c.revision)},
		Then: []flotilla.Op{flotilla.OpPut(key, c.value(), nil)},
		Else: []flotilla.Op{flotilla.OpGet(key)},
	})
	switch {
	case err != nil:
		return err
	case result.Succeeded:
		c.revision = result.Revision
		return nil
	case result.Results[0].KV != nil:
		c.revision = result.Results[0].KV.ModRevision
	}
	return errors.New("the condition failed, possibly because the response to an earlier write was lost")
}

func (c *caller) readRange(ctx context.Context) error {
	want, got := min(rangeKeys, c.cfg.Keys), 0
	first := c.random.IntN(c.cfg.Keys - want + 1)
	for _, err := range c.measured.KV.Range(ctx, flotilla.KeyRange{Start: keyName(first), End: keyName(first + want)}, nil) {
		if err != nil {
			return err
		}
		got++
	}
	if got != want {
		return fmt.Errorf("a range had %d keys, not %d", got, want)
	}
	return nil
}

func (c *caller) beginWatch(ctx context.Context) error {
	c.news, c.ended = make(chan struct{}, 1), make(chan error, 1)
	go func() {
		for batch, err := range c.retrying.KV.WatchBatches(ctx, flotilla.OneKey(c.own("watch")), nil) {
			if err != nil {
				c.ended <- err
				return
			}
			c.shown.Store(batch.Revision)
			select {
			case c.news <- struct{}{}:
			default:
			}
		}
	}()
	beginning, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()
	return c.awaitShown(beginning, 1)
}

func (c *caller) putWatched(ctx context.Context) error {
	put, err := c.measured.KV.Put(ctx, c.own("watch"), c.value(), nil)
	if err != nil {
		return err
	}
	return c.awaitShown(ctx, put.Revision)
}

func (c *caller) awaitShown(ctx context.Context, revision uint64) error {
	for c.shown.Load() < revision {
		select {
		case <-c.news:
		case err := <-c.ended:
			c.ended <- err // for the next operation
			return err
		case <-ctx.Done():
			return fmt.Errorf("wait for the watch: %w", ctx.Err())
		}
	}
	return nil
}

func (c *caller) holdLease(ctx context.Context) (err error) {
	if c.lease, err = c.retrying.Leases.Hold(ctx, leaseTTL, nil); err == nil {
		context.AfterFunc(ctx, c.lease.Release)
	}
	return err
}

func (c *caller) lock(ctx context.Context) error {
	lock, err := c.measured.Locks.TryAcquire(ctx, fmt.Sprintf("%s/%d", c.own("lock"), c.lockName), &flotilla.AcquireOptions{Lease: c.lease})
	if err == nil {
		err = lock.Release(ctx)
	}
	if err != nil {
		c.lockName++
	}
	return err
}

// passMessage receives before it sends again, so that errors do not fill the queue.
func (c *caller) passMessage(ctx context.Context) error {
	queue := c.measured.Queue("bench")
	if !c.sent {
		if _, err := queue.Send(ctx, c.value(), nil); err != nil {
			return err
		}
		c.sent = true
	}
	got, err := queue.TryReceive(ctx, nil)
	if err != nil {
		return err
	}
	if c.sent = false; len(got) == 0 {
		return errors.New("no message was available, possibly because the response to an earlier receive was lost")
	}
	return got[0].Ack(ctx)
}
