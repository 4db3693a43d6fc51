// Package bench measures the rate and the latency of the standard workloads against a running cluster, for `flotilla bench`.
// workload.go says what an operation of each is, and latency.go keeps their times in a fixed amount of memory.
// The comparison with etcd, which starts servers of its own, is tests/bench.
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

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const (
	callersMax    = 10_000
	keysMax       = 10_000_000
	valueBytesMax = 1 << 20
	dataBytesMax  = 4 << 30
	rateMax       = 10_000_000
	// operationTimeout is after how long an operation counts as failed.
	operationTimeout = 10 * time.Second
	// failedPause is how long a caller rests after an error that names no time, so that a node that is away is not flooded.
	failedPause = 50 * time.Millisecond
)

// Config is how workloads are run.
type Config struct {
	// Callers each make one operation after the other, for Duration.
	Callers  int
	Duration time.Duration
	// Keys is among how many keys they choose, and ValueBytes the size of values and messages.
	Keys, ValueBytes int
	// Rate is how many operations are due in a second; 0 is as many as are answered.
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

// A Bench runs workloads in a namespace that nobody else uses.
type Bench struct {
	cfg Config
	// patient tries calls again and prepares the workloads. measured tries each call once, so that no refusal hides in a latency.
	patient, measured *flotilla.Namespace
	// values are cut from random bytes, which nothing can compress.
	values []byte
}

// New makes one. The client of measured must have AttemptsMax 1.
func New(cfg Config, patient, measured *flotilla.Namespace) *Bench {
	b := &Bench{cfg: cfg, patient: patient, measured: measured, values: make([]byte, 2*valueBytesMax)}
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
			ctx, cancel := context.WithTimeout(loading, time.Minute) // it may have to wait for the tenant's rates
			defer cancel()
			if _, err := b.patient.KV.Txn(ctx, txn); err != nil {
				return fmt.Errorf("write the keys: %w", err)
			}
			loaded.Add(int64(len(txn.Then)))
			return nil
		})
	}
	return errors.Join(all.Wait(), ctx.Err())
}

// A Sample is what happened in some time.
type Sample struct {
	Elapsed time.Duration
	// Succeeded are the operations whose latencies are told. Refused are those that were over the tenant's rates, and Failed all others.
	Succeeded, Refused, Failed int
	P50, P90, P99, P999, Max   time.Duration
}

// Rate is how many operations succeeded in a second.
func (s Sample) Rate() float64 { return float64(s.Succeeded) / max(s.Elapsed.Seconds(), 1e-9) }

// A Result is what happened in a whole run.
type Result struct {
	Sample
	// Missed is how many operations were due at the fixed rate and were never begun, as all callers were busy.
	Missed int
	// Troubles are why operations did not succeed, by reason.
	Troubles map[string]Trouble
}

// A Trouble is a reason for which operations did not succeed.
type Trouble struct {
	Count int
	// Refusal is that they were over the tenant's rates.
	Refusal bool
	// First is the error of the first one.
	First error
}

// Run measures a workload, and tells of each second as it passes. If ctx ends it returns what was measured until then.
func (b *Bench) Run(ctx context.Context, w Workload, tell func(Sample)) (Result, error) {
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
		pause(ctx, b.cfg.Duration-time.Since(r.began)) // at a fixed rate the last one is due before the end
	}()
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for last := r.began; ; {
		select {
		case <-ticker.C:
			now := time.Now()
			tell(r.takeSecond(now.Sub(last)))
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
	// taken counts the turns of the fixed rate that callers have taken.
	taken atomic.Int64

	mu            sync.Mutex
	second, whole tally
	troubles      map[string]Trouble
}

// call makes operations until the time is over. At a fixed rate an operation's latency counts from when it was due, so that a
// stall shows in all that it held up.
func (r *run) call(ctx context.Context, operate func(context.Context) error) {
	end := r.began.Add(r.cfg.Duration)
	// The first operation is made also if the caller begins late, or a run that was held up would measure nothing.
	for due, first := time.Now(), true; (first || due.Before(end)) && ctx.Err() == nil; due, first = time.Now(), false {
		if r.cfg.Rate > 0 {
			if due = r.began.Add(time.Duration(float64(r.taken.Add(1)-1) / r.cfg.Rate * float64(time.Second))); !due.Before(end) {
				return
			}
			pause(ctx, time.Until(due))
		}
		operating, cancel := context.WithTimeout(ctx, operationTimeout)
		err := operate(operating)
		cancel()
		if ctx.Err() != nil {
			return
		}
		// At a fixed rate a refusal does not put off the next operation: it is due when it is due.
		if rest := r.note(time.Since(due), err); err != nil && r.cfg.Rate == 0 {
			pause(ctx, min(rest, time.Until(end)))
		}
	}
}

// note counts an operation. If that failed, it returns for how long its caller should rest.
func (r *run) note(took time.Duration, err error) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		r.second.latencies.add(took)
		r.whole.latencies.add(took)
		return 0
	}
	reason, refusal, rest := "other", false, failedPause
	if told, ok := errors.AsType[*flotilla.Error](err); ok {
		if reason = told.Code.String(); told.Reason != flotillav1.Reason_REASON_UNSPECIFIED {
			reason = strings.ToLower(strings.TrimPrefix(told.Reason.String(), "REASON_"))
		}
		if refusal = errors.Is(err, flotilla.ErrQuotaExceeded) && told.RetryAfter > 0; refusal {
			reason, rest = "rate_limit", told.RetryAfter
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

// pause lets time pass, unless ctx ends.
func pause(ctx context.Context, d time.Duration) {
	if d <= 0 {
		return
	}
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}
