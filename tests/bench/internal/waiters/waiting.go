package waiters

import (
	"context"
	"encoding/json"
	"io"
	"sync"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

const (
	// Command is the argument with which this program is one client whose callers
	// wait for a lock: a process of its own, so that it can be killed.
	Command = "waiters"
	// waitersPerLease is how many places in a line a lease can have.
	waitersPerLease = 10_000
)

// waitersConfig is who waits in a process, and where.
type waitersConfig struct {
	APIURL, APIKey, Namespace string
	// Ahead is how many stand in line already.
	Ahead   int
	Waiters int
	// Handovers is after how many the lock stays where it is.
	Handovers int
}

// waiting is the callers of a process that wait for a lock.
type waiting struct {
	cfg    waitersConfig
	locks  *flotilla.Locks
	failed context.CancelCauseFunc

	mu sync.Mutex
	// released is when its holder began to give back the lock; zero before.
	released time.Time
	took     []time.Duration
	done     chan []time.Duration
}

// RunClient is the program of such a process: it reads whom to call, says when all
// stand in line, tells how long the handovers took if there are any, and goes on until
// its input ends. A wait that fails ends it.
func RunClient(ctx context.Context, in io.Reader, out io.Writer) error {
	ctx, failed := context.WithCancelCause(ctx)
	defer failed(nil)
	w := &waiting{failed: failed, done: make(chan []time.Duration, 1)}
	decoder, encoder := json.NewDecoder(in), json.NewEncoder(out)
	if err := decoder.Decode(&w.cfg); err != nil {
		return err
	}
	// Not closed: all would leave the line, one after the other.
	client, err := flotilla.New(flotilla.Config{URL: w.cfg.APIURL, APIKey: w.cfg.APIKey})
	if err != nil {
		return err
	}
	ns := client.Namespace(w.cfg.Namespace)
	w.locks = ns.Locks
	if err := w.lineUp(ctx, ns.Leases); err != nil {
		return err
	}
	if err := encoder.Encode(true); err != nil {
		return err
	}
	if w.cfg.Handovers > 0 {
		select {
		case took := <-w.done:
			if err := encoder.Encode(took); err != nil {
				return err
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	ended := make(chan struct{})
	go func() {
		_, _ = io.Copy(io.Discard, in) // until it ends
		close(ended)
	}()
	select {
	case <-ended:
		return encoder.Encode(true)
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// lineUp has all join the line, so many at a time.
func (w *waiting) lineUp(ctx context.Context, leases *flotilla.Leases) error {
	var lease *flotilla.Lease
	for i := 0; i < w.cfg.Waiters; {
		for range min(harness.JoinersMax, w.cfg.Waiters-i) {
			if i%waitersPerLease == 0 {
				var err error
				if lease, err = leases.Hold(ctx, harness.LeaseTTL, nil); err != nil {
					return err
				}
			}
			go w.acquire(ctx, lease)
			i++
		}
		if err := w.joined(ctx, w.cfg.Ahead+i); err != nil {
			return err
		}
	}
	return nil
}

// joined waits until so many stand in line.
func (w *waiting) joined(ctx context.Context, n int) error {
	for {
		info, err := w.locks.Get(ctx, awaitedLock)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil || info != nil && info.WaiterCount >= n {
			return err
		}
		if err := harness.Wait(ctx, time.Millisecond); err != nil {
			return err
		}
	}
}

// acquire waits for the lock, and hands it over to the next unless all handovers are
// done.
func (w *waiting) acquire(ctx context.Context, lease *flotilla.Lease) {
	lock, err := w.locks.Acquire(ctx, awaitedLock, &flotilla.AcquireOptions{Lease: lease})
	if err != nil {
		w.failed(err)
		return
	}
	if w.handOver(time.Now()) {
		if err := lock.Release(ctx); err != nil {
			w.failed(err)
		}
	}
}

// handOver notes since when the lock is held, and reports whether to release it now.
func (w *waiting) handOver(held time.Time) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.released.IsZero() {
		w.took = append(w.took, held.Sub(w.released))
	}
	if len(w.took) == w.cfg.Handovers {
		w.done <- w.took
		return false
	}
	w.released = time.Now()
	return true
}
