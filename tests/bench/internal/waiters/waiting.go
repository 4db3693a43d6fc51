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
	// Command is the argument that makes this binary a client whose callers wait for a lock. It is a separate process so that it
	// can be killed.
	Command = "waiters"
	// waitersPerLease is the maximum number of wait queue positions per lease.
	waitersPerLease = 10_000
)

// waitersConfig configures one process of waiters.
type waitersConfig struct {
	APIURL, APIKey, Namespace string
	// Ahead is the number of waiters that are already queued.
	Ahead   int
	Waiters int
	// Handovers is the number of handovers after which the holder keeps the lock.
	Handovers int
}

// waiting holds the state that the lock waiters in one client process share.
type waiting struct {
	cfg    waitersConfig
	locks  *flotilla.Locks
	failed context.CancelCauseFunc

	mu sync.Mutex
	// released is when the holder started to release the lock, or zero before the first release.
	released time.Time
	took     []time.Duration
	done     chan []time.Duration
}

// RunClient is the child process of the waiters. It reads its configuration, reports when all waiters are queued, prints any
// handover times, and runs until its stdin is closed or a wait fails.
func RunClient(ctx context.Context, in io.Reader, out io.Writer) error {
	ctx, failed := context.WithCancelCause(ctx)
	defer failed(nil)
	w := &waiting{failed: failed, done: make(chan []time.Duration, 1)}
	decoder, encoder := json.NewDecoder(in), json.NewEncoder(out)
	if err := decoder.Decode(&w.cfg); err != nil {
		return err
	}
	// The client is never closed, because that would withdraw the waiters one by one.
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
		_, _ = io.Copy(io.Discard, in) // waits for EOF
		close(ended)
	}()
	select {
	case <-ended:
		return encoder.Encode(true)
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// lineUp adds all waiters to the wait queue, with limited concurrency.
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

// joined waits until n waiters are queued.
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

// acquire waits for the lock, and hands it over to the next waiter unless all handovers are done.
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

// handOver records when the lock was acquired, and reports whether to release it now.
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
