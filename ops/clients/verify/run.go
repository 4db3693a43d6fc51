package verify

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const (
	// DurationMax is the longest duration of a run. The checks read back all changes that the run has made, and a namespace may
	// retain its history for only one hour, so a run must stay well below that.
	DurationMax = 30 * time.Minute
	// callsMax limits the size of the history. A long run lowers its rate to stay within it.
	callsMax = 100_000
	// epochSeconds is how long the callers use one set of keys and lock names before switching to the next.
	epochSeconds = 5
)

// A primitive is a feature that a run can check, such as keys or locks.
type primitive struct {
	name string
	// share is the primitive's relative share of the total call rate.
	share float64
	// suffix is the suffix of the primitive's namespace name. See Suffixes.
	suffix string
	start  func(context.Context, Stage) *Part
}

// primitives lists all primitives. The keys function is called with the Keys part when that part is started.
func primitives(keys func(*Keys)) []primitive {
	return []primitive{
		{"keys", 25, "", func(ctx context.Context, s Stage) *Part {
			k := StartKeys(ctx, s)
			keys(k)
			return k.Part
		}},
		{"watches", 20, "-watches", func(ctx context.Context, s Stage) *Part { return StartWatches(ctx, s, 1<<10) }},
		{"leases", 5, "", StartLeases},
		{"locks", 12, "-locks", func(ctx context.Context, s Stage) *Part {
			return StartContention(ctx, s, "locks", perNode(9, s), Exclusive, Shared, Counted).Part
		}},
		{"elections", 6, "", func(ctx context.Context, s Stage) *Part {
			return StartContention(ctx, s, "elections", perNode(4, s), Election).Part
		}},
		{"queues", 16, "", StartQueue},
		{"queue-limits", 5, "", StartQueueLimits},
		{"services", 4, "", StartServices},
		{"configuration", 3, "", StartConfig},
		{"work-groups", 4, "", StartWorkGroups},
	}
}

// perNode divides a total number of callers among the nodes, with at least one per node.
func perNode(callers int, s Stage) int { return max(1, callers/len(s.Target.clients)) }

// Primitives returns the names of the primitives that can be checked.
func Primitives() (names []string) {
	for _, p := range primitives(nil) {
		names = append(names, p.name)
	}
	return names
}

// Config describes a run.
type Config struct {
	// Only lists the primitives to check. If it is empty, all are checked.
	Only []string
	// Duration is how long the callers run. If too few calls have succeeded by then, the run is extended by up to
	// Bounds.Patience.
	Duration time.Duration
	// Rate is the approximate maximum number of calls per second.
	Rate float64
	Seed uint64
	Bounds
	// Progress is called once per second.
	Progress func(Progress)
}

// Progress describes the current state of a run.
type Progress struct {
	Elapsed time.Duration
	// Succeeded is the total number of successful operations in all parts.
	Succeeded int
	// Short lists what keeps the run going beyond its planned duration: the parts with too few successful calls, and the nodes
	// that have not responded yet. Ending lists the parts that are still finishing their calls or checking their history.
	Short, Ending []string
}

// Validate reports the first invalid setting.
func (c Config) Validate() error {
	for _, name := range c.Only {
		if !slices.Contains(Primitives(), name) {
			return fmt.Errorf("unknown primitive %q: expected one of %s", name, strings.Join(Primitives(), ", "))
		}
	}
	switch {
	case c.Duration <= 0 || c.Duration > DurationMax:
		return fmt.Errorf("the duration must be positive and at most %s", DurationMax)
	case !(c.Rate >= 1):
		return errors.New("the rate must be at least 1")
	case c.Patience <= 0 || c.Patience > 10*time.Minute:
		return errors.New("the patience must be positive and at most 10m")
	case c.CheckTime <= 0:
		return errors.New("the check time must be positive")
	}
	return nil
}

func (c Config) chosen(keys func(*Keys)) []primitive {
	return slices.DeleteFunc(primitives(keys), func(p primitive) bool { return len(c.Only) > 0 && !slices.Contains(c.Only, p.name) })
}

// Suffixes returns the name suffix of each namespace that the caller must create before the run. Watches and locks each need a
// namespace of their own, because their models rely on consecutive revisions and tokens.
func (c Config) Suffixes() (suffixes []string) {
	for _, p := range c.chosen(nil) {
		suffixes = append(suffixes, p.suffix)
	}
	slices.Sort(suffixes)
	return slices.Compact(suffixes)
}

// BoundedRate returns Rate, lowered if necessary to keep the history within its size limit.
func (c Config) BoundedRate() float64 { return min(c.Rate, callsMax/c.Duration.Seconds()) }

// A Report is the result of a run.
type Report struct {
	// Verdict is the worst verdict among the findings.
	Verdict  Verdict
	Findings []Finding
	// Answered holds, for each URL, the number of key-value responses received by clients that use only that URL. The run cannot
	// pass if any count is zero.
	Answered []int64
}

// Run checks the target. The name of each namespace that it uses is the given prefix followed by one of cfg.Suffixes. It returns
// an error only if ctx is done.
func Run(ctx context.Context, target *Target, prefix string, cfg Config) (*Report, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var keys *Keys
	chosen, shares := cfg.chosen(func(k *Keys) { keys = k }), 0.0
	for _, p := range chosen {
		shares += p.share
	}

	r := &run{cfg: cfg, began: time.Now(), urls: target.cfg.URLs, reached: make([]atomic.Bool, len(target.pinned))}
	for i, client := range target.pinned {
		go r.reach(ctx, i, client.Namespace(prefix+chosen[0].suffix).KV)
	}
	for i, p := range chosen {
		r.parts = append(r.parts, p.start(ctx, Stage{target, prefix + p.suffix, cfg.Seed + uint64(i), cfg.BoundedRate() * p.share / shares}))
	}

	r.work(ctx)
	report := &Report{Verdict: Passed, Findings: r.finish(ctx)}
	if err := ctx.Err(); err != nil {
		return nil, err
	}

	for _, f := range report.Findings {
		if f.Verdict != Passed && report.Verdict != Violated {
			report.Verdict = f.Verdict
		}
	}

	report.Answered = make([]int64, len(r.reached))
	for i := range report.Answered {
		if keys != nil {
			report.Answered[i] = keys.Answered[i].Load()
		}
		if r.reached[i].Load() {
			report.Answered[i]++
		}
		if report.Answered[i] == 0 && report.Verdict == Passed {
			report.Verdict = Inconclusive
		}
	}
	return report, nil
}

type run struct {
	cfg   Config
	began time.Time
	parts []*Part
	// urls lists the nodes, and reached records for each of them whether it has responded.
	urls    []string
	reached []atomic.Bool
}

// reach calls one node until it responds. This separate check is needed because most callers fail over to other nodes, and would
// not notice that a node is down.
func (r *run) reach(ctx context.Context, node int, kv *flotilla.KV) {
	for range pacing.Every(ctx, time.Second) {
		if _, err := kv.Get(ctx, "no such key", nil); err == nil || errors.Is(err, flotilla.ErrKeyNotFound) {
			r.reached[node].Store(true)
			return
		}
	}
}

func (r *run) progress() Progress {
	now := Progress{Elapsed: time.Since(r.began)}
	for _, p := range r.parts {
		now.Succeeded += p.Count()
	}
	return now
}

// work reports progress and advances the epochs until the callers have run for long enough.
func (r *run) work(ctx context.Context) {
	seconds := 0
	for range pacing.Every(ctx, time.Second) {
		now := r.progress()
		over, failed := now.Elapsed >= r.cfg.Duration, 0
		for _, p := range r.parts {
			if over && !p.Enough() {
				now.Short = append(now.Short, p.Name)
			}
			if p.workerPool.failure() != nil {
				failed++
			}
			if seconds > 0 && seconds%epochSeconds == 0 {
				p.Advance()
			}
		}

		for i, url := range r.urls {
			if over && !r.reached[i].Load() {
				now.Short = append(now.Short, url)
			}
		}

		if over && len(now.Short) == 0 || failed == len(r.parts) || now.Elapsed >= r.cfg.Duration+r.cfg.Patience {
			return
		}
		seconds++
		r.cfg.Progress(now)
	}
}

// finish finishes all parts concurrently, and reports progress in the meantime.
func (r *run) finish(ctx context.Context) []Finding {
	findings, finished := make([]Finding, len(r.parts)), make([]chan struct{}, len(r.parts))
	var all sync.WaitGroup
	for i, p := range r.parts {
		finished[i] = make(chan struct{})
		all.Go(func() {
			defer close(finished[i])
			findings[i] = p.Finish(ctx, r.cfg.Bounds)
		})
	}

	telling, done := context.WithCancel(ctx)
	go func() {
		defer done()
		all.Wait()
	}()

	for range pacing.Every(telling, time.Second) {
		now := r.progress()
		for i, p := range r.parts {
			select {
			case <-finished[i]:
			default:
				now.Ending = append(now.Ending, p.Name)
			}
		}
		if len(now.Ending) > 0 {
			r.cfg.Progress(now)
		}
	}
	all.Wait()
	return findings
}
