// Package bench implements `flotilla bench`, which measures the throughput and latency of a running cluster.
// workload.go defines the workloads, and latency.go records latencies in constant memory. For the comparison
// with etcd, which starts its own servers, see tests/bench.
package bench

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/flotillakv/flotilla/internal/pacing"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const (
	callersMax    = 10_000
	keysMax       = 10_000_000
	valueBytesMax = 1 << 20
	dataBytesMax  = 4 << 30
	rateMax       = 10_000_000
	// operationTimeout is the deadline of each operation.
	operationTimeout = 10 * time.Second
	// failedPause is the backoff after an error without a retry delay, so that an unavailable node is not flooded.
	failedPause = 50 * time.Millisecond
)

// Config configures a run.
type Config struct {
	// Callers is the number of clients. Each runs operations sequentially for Duration.
	Callers  int
	Duration time.Duration
	// Keys is the number of distinct keys, and ValueBytes the size of values and messages.
	Keys, ValueBytes int
	// Rate is the target number of operations per second. 0 means as fast as possible.
	Rate float64
}

// Validate reports the first invalid setting.
func (c Config) Validate() error {
	switch {
	case c.Callers < 1 || c.Callers > callersMax:
		return fmt.Errorf("the number of callers must be 1 to %d", callersMax)
	case c.Duration <= 0:
		return errors.New("the duration must be positive")
	case c.Keys < 1 || c.Keys > keysMax:
		return fmt.Errorf("the number of keys must be 1 to %d", keysMax)
	case c.ValueBytes < 0 || c.ValueBytes > valueBytesMax:
		return fmt.Errorf("the value size must be 0 to %d bytes", valueBytesMax)
	case int64(c.Keys)*int64(c.ValueBytes) > dataBytesMax:
		return fmt.Errorf("%d keys of %d bytes each exceed %d GiB", c.Keys, c.ValueBytes, dataBytesMax>>30)
	case c.Rate != 0 && !(c.Rate >= 1 && c.Rate <= rateMax):
		return fmt.Errorf("the rate must be 1 to %d, or 0 for no fixed rate", rateMax)
	}
	return nil
}

// A Bench runs workloads in a dedicated namespace.
type Bench struct {
	cfg Config
	// retrying is used for setup. measured never retries, so that rejections are not hidden in latencies.
	retrying, measured *flotilla.Namespace
	// values is the incompressible data that values are sliced from.
	values []byte
}

// New creates a Bench. The client of measured must have AttemptsMax 1.
func New(cfg Config, retrying, measured *flotilla.Namespace) *Bench {
	b := &Bench{cfg: cfg, retrying: retrying, measured: measured, values: make([]byte, 2*valueBytesMax)}
	_, _ = rand.NewChaCha8([32]byte{}).Read(b.values) // it does not fail
	return b
}

// Load writes all keys, for workloads that read them. It counts them in loaded.
func (b *Bench) Load(ctx context.Context, loaded *atomic.Int64) error {
	const loaders, batchMax, batchBytes = 8, 64, 128 << 10
	batch := min(max(batchBytes/(b.cfg.ValueBytes+1), 1), batchMax)
	all, loading := errgroup.WithContext(ctx)
	all.SetLimit(loaders)
	for first := 0; first < b.cfg.Keys && loading.Err() == nil; first += batch {
		all.Go(func() error {
			c := b.caller(first)
			var txn flotilla.Txn
			for key := first; key < min(first+batch, b.cfg.Keys); key++ {
				txn.Then = append(txn.Then, flotilla.OpPut(keyName(key), c.value(), nil))
			}
			ctx, cancel := context.WithTimeout(loading, time.Minute) // it may be rate limited
			defer cancel()
			if _, err := b.retrying.KV.Txn(ctx, txn); err != nil {
				return fmt.Errorf("write the keys: %w", err)
			}
			loaded.Add(int64(len(txn.Then)))
			return nil
		})
	}
	return errors.Join(all.Wait(), ctx.Err())
}

// A Sample holds the measurements of one interval.
type Sample struct {
	Elapsed time.Duration
	// Latencies cover only Succeeded. Refused counts rate-limited operations, and Failed all other errors.
	Succeeded, Refused, Failed int
	P50, P90, P99, P999, Max   time.Duration
}

// Rate returns the successful operations per second.
func (s Sample) Rate() float64 { return float64(s.Succeeded) / max(s.Elapsed.Seconds(), 1e-9) }

// A Result holds the measurements of a whole run.
type Result struct {
	Sample
	// Missed counts the scheduled operations that never started because all callers were busy.
	Missed int
	// Troubles groups the errors by reason.
	Troubles map[string]Trouble
}

// A Trouble summarizes the errors that have the same reason.
type Trouble struct {
	Count int
	// Refusal means that the operations were rate limited.
	Refusal bool
	// First is the first error.
	First error
}

// Run measures a workload, and calls report every second. If ctx is canceled, it returns the partial result.
func (b *Bench) Run(ctx context.Context, w Workload, report func(Sample)) (Result, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	callers := make([]*caller, b.cfg.Callers)
	var preparing errgroup.Group
	preparing.SetLimit(16)
	for id := range callers {
		if callers[id] = b.caller(id); w.prepare != nil {
			preparing.Go(func() error { return w.prepare(callers[id], ctx) })
		}
	}
	if err := preparing.Wait(); err != nil {
		return Result{}, fmt.Errorf("prepare %s: %w", w.Name, err)
	}
	r := &run{cfg: b.cfg, began: time.Now(), troubles: make(map[string]Trouble)}
	var calling sync.WaitGroup
	for _, c := range callers {
		calling.Go(func() { r.call(ctx, func(ctx context.Context) error { return w.operate(c, ctx) }) })
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		calling.Wait()
		pacing.Sleep(ctx, b.cfg.Duration-time.Since(r.began)) // at a fixed rate, the last operation starts early
	}()
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for last := r.began; ; {
		select {
		case <-ticker.C:
			now := time.Now()
			report(r.takeSecond(now.Sub(last)))
			last = now
		case <-done:
			return r.result(), nil
		}
	}
}

// run is one measurement.
type run struct {
	cfg   Config
	began time.Time
	// taken counts the scheduled operations that callers have claimed.
	taken atomic.Int64

	mu            sync.Mutex
	second, whole tally
	troubles      map[string]Trouble
}

// call runs operations until the run ends. At a fixed rate, latency is measured from the scheduled time, to
// avoid coordinated omission.
func (r *run) call(ctx context.Context, operate func(context.Context) error) {
	end := r.began.Add(r.cfg.Duration)
	// Always run the first operation, so that a late start still measures something.
	for due, first := time.Now(), true; (first || due.Before(end)) && ctx.Err() == nil; due, first = time.Now(), false {
		if r.cfg.Rate > 0 {
			if due = r.began.Add(time.Duration(float64(r.taken.Add(1)-1) / r.cfg.Rate * float64(time.Second))); !due.Before(end) {
				return
			}
			pacing.Sleep(ctx, time.Until(due))
		}
		operating, cancel := context.WithTimeout(ctx, operationTimeout)
		err := operate(operating)
		cancel()
		if ctx.Err() != nil {
			return
		}
		// At a fixed rate, an error does not delay the next operation.
		if rest := r.note(time.Since(due), err); err != nil && r.cfg.Rate == 0 {
			pacing.Sleep(ctx, min(rest, time.Until(end)))
		}
	}
}

// note counts an operation, and returns the backoff if it failed.
func (r *run) note(took time.Duration, err error) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		r.second.latencies.add(took)
		r.whole.latencies.add(took)
		return 0
	}
	reason, refusal, rest := "other", false, failedPause
	if apiErr, ok := errors.AsType[*flotilla.Error](err); ok {
		if reason = apiErr.Code.String(); apiErr.Reason != flotillav1.Reason_REASON_UNSPECIFIED {
			reason = strings.ToLower(strings.TrimPrefix(apiErr.Reason.String(), "REASON_"))
		}
		if refusal = errors.Is(err, flotilla.ErrQuotaExceeded) && apiErr.RetryAfter > 0; refusal {
			reason, rest = "rate_limit", apiErr.RetryAfter
		}
	}
	trouble, known := r.troubles[reason]
	if !known {
		trouble = Trouble{Refusal: refusal, First: err}
	}
	trouble.Count++
	r.troubles[reason] = trouble
	r.second.miss(refusal)
	r.whole.miss(refusal)
	return rest
}

func (r *run) takeSecond(elapsed time.Duration) Sample {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.second.sample(elapsed)
	r.second = tally{}
	return s
}

func (r *run) result() Result {
	elapsed := time.Since(r.began)
	due := int(min(elapsed, r.cfg.Duration).Seconds() * r.cfg.Rate)
	return Result{Sample: r.whole.sample(elapsed), Missed: max(0, due-int(r.taken.Load())), Troubles: maps.Clone(r.troubles)}
}

// tally counts operations.
type tally struct {
	latencies       latencies
	refused, failed int
}

func (t *tally) miss(refusal bool) {
	if refusal {
		t.refused++
	} else {
		t.failed++
	}
}

func (t *tally) sample(elapsed time.Duration) Sample {
	l := &t.latencies
	return Sample{elapsed, l.count, t.refused, t.failed, l.quantile(0.5), l.quantile(0.9), l.quantile(0.99), l.quantile(0.999), l.longest}
}
