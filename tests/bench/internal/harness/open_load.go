package harness

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"
)

const (
	// Never is how long a call took that failed.
	Never = time.Duration(math.MaxInt64)
	// AnswerGrace is how long after the end of an open load answers still count.
	AnswerGrace = 5 * time.Second
)

// ErrBehind ends the load of a server that does not keep up.
var ErrBehind = errors.New("the server does not keep up")

// OpenLoad makes calls when they are due, whether or not earlier ones were answered.
type OpenLoad struct {
	Began time.Time
	// During is for how long calls become due, from when it began.
	During time.Duration
	// WaitingMax is how many calls may wait for an answer. With more the load ends.
	WaitingMax int
	// Answered is told of each call that was answered. It may be nil.
	Answered func()

	GiveUp  context.CancelCauseFunc
	running sync.WaitGroup
	// Ended is how long it took until the last answer.
	Ended time.Duration

	mu      sync.Mutex // guards what follows
	waiting int
	Calls   []OpenCall
	Failure error // of the first call that failed
}

// OpenCall is a call that was made.
type OpenCall struct {
	Kind CallKind
	// Due is counted from the beginning of the load, and took from when the call was due.
	Due, Took time.Duration
	// Revision is that of its write; 0 if it was not answered, or failed.
	Revision int64
}

// Run makes the calls that the plans ask for, and waits for their answers. It returns
// ErrBehind if the server left too many unanswered.
func (l *OpenLoad) Run(ctx context.Context, plans ...func(context.Context)) error {
	ctx, l.GiveUp = context.WithCancelCause(ctx)
	defer l.GiveUp(nil)
	for _, plan := range plans {
		l.running.Go(func() { plan(ctx) })
	}
	defer time.AfterFunc(l.During+AnswerGrace, func() { l.GiveUp(ErrBehind) }).Stop()
	l.running.Wait()
	l.Ended = time.Since(l.Began)
	return context.Cause(ctx)
}

// Each does something n times in every period, at even times, each on a goroutine of its own.
func (l *OpenLoad) Each(ctx context.Context, n int, period time.Duration, do func(ctx context.Context, i int, due time.Duration)) {
	for i := 0; ; i++ {
		due := time.Duration(i) * period / time.Duration(n)
		if !l.Reach(ctx, due) {
			return
		}
		l.running.Go(func() { do(ctx, i, due) })
	}
}

// TimesDue is how often each does something before the end.
func TimesDue(n int, period, end time.Duration) int {
	return int((max(end, 0)*time.Duration(n) + period - 1) / period)
}

// Reach waits until something is due, and reports whether it still is to be done.
func (l *OpenLoad) Reach(ctx context.Context, due time.Duration) bool {
	if due >= l.During {
		return false
	}
	if early := due - time.Since(l.Began); early > 0 {
		return Wait(ctx, early) == nil
	}
	return ctx.Err() == nil
}

// Call makes a call that is due now or was before, and returns the revision that it wrote.
func (l *OpenLoad) Call(ctx context.Context, kind CallKind, due time.Duration, do func(context.Context) (int64, error)) (int64, error) {
	l.mu.Lock()
	l.waiting++
	behind := l.waiting > l.WaitingMax
	l.mu.Unlock()
	if behind {
		l.GiveUp(ErrBehind)
	}
	revision, err := do(ctx)
	made := OpenCall{Kind: kind, Due: due, Took: time.Since(l.Began) - due, Revision: revision}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.waiting--
	switch {
	case err == nil:
		if l.Answered != nil {
			l.Answered()
		}
	case ctx.Err() != nil: // the load has ended: it took at least so long
		made.Revision = 0
	default:
		made.Revision, made.Took = 0, Never
		if l.Failure == nil {
			l.Failure = fmt.Errorf("%s: %w", kind, err)
		}
	}
	l.Calls = append(l.Calls, made)
	return revision, err
}

// CallAtRate makes open-loop calls for as long as during runs, and returns their latencies, at least one.
func CallAtRate(ctx context.Context, rate int, during func() error, call func(context.Context) error) (times []time.Duration, err error) {
	l := &OpenLoad{Began: time.Now(), During: 24 * time.Hour, WaitingMax: rate * int(AnswerGrace/time.Second)}
	behind := l.Run(ctx, func(ctx context.Context) {
		issuing, stop := context.WithCancel(ctx)
		l.running.Go(func() {
			defer stop()
			err = during()
		})
		l.Each(issuing, rate, time.Second, func(_ context.Context, _ int, due time.Duration) {
			_, _ = l.Call(ctx, 0, due, func(ctx context.Context) (int64, error) { return 0, call(ctx) }) // sets l.failure
		})
	})
	for _, c := range l.Calls {
		times = append(times, c.Took)
	}
	if err = errors.Join(err, behind, errors.Unwrap(l.Failure)); err == nil && len(times) == 0 {
		err = errors.New("the load ended before its first call")
	}
	return times, err
}

// CallStats is what became of the calls of a kind.
type CallStats struct {
	Kind string `json:"kind"`
	// Asked is how many were due a second, and Reached how many were answered.
	Asked   float64 `json:"asked_per_second"`
	Reached float64 `json:"reached_per_second"`
	// Times count from when a call was due. Those of calls that failed are the largest number.
	P50  time.Duration `json:"p50_ns"`
	P99  time.Duration `json:"p99_ns"`
	P999 time.Duration `json:"p99_9_ns"`
}

// StatsOf sums up the calls that were due from one time to another, at least one of them.
func StatsOf(calls []OpenCall, from, to time.Duration) CallStats {
	var took []time.Duration
	answered := 0
	for _, c := range calls {
		if c.Due >= from && c.Due < to {
			took = append(took, c.Took)
		}
		if at := c.Due + c.Took; c.Revision != 0 && at >= from && at < to {
			answered++
		}
	}
	slices.Sort(took)
	return CallStats{
		Reached: PerSecond(answered, to-from),
		P50:     Percentile(took, 50), P99: Percentile(took, 99), P999: PerMille(took, 999),
	}
}
