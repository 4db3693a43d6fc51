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
	// Never is the latency recorded for a failed call.
	Never = time.Duration(math.MaxInt64)
	// AnswerGrace is how long responses are still counted after an open-loop load ends.
	AnswerGrace = 5 * time.Second
)

// ErrBehind ends the load of a server that does not keep up.
var ErrBehind = errors.New("the server does not keep up")

// OpenLoad is an open-loop load: it makes calls on schedule, without waiting for earlier responses.
type OpenLoad struct {
	Began time.Time
	// During is the length of the load.
	During time.Duration
	// WaitingMax is the number of outstanding calls beyond which the load is aborted.
	WaitingMax int
	// Answered, if set, is called after each response.
	Answered func()

	GiveUp  context.CancelCauseFunc
	running sync.WaitGroup
	// Ended is the time from the start until the last response.
	Ended time.Duration

	mu      sync.Mutex // guards what follows
	waiting int
	Calls   []OpenCall
	Failure error // the error of the first failed call
}

// OpenCall records one call of an open-loop load.
type OpenCall struct {
	Kind CallKind
	// Due is the scheduled time, relative to the start of the load. Took is the latency, measured from Due.
	Due, Took time.Duration
	// Revision is the revision of the write, or 0 if the call failed or got no response.
	Revision int64
}

// Run runs the given functions, which schedule calls, and waits for those calls to finish. It returns ErrBehind if too many calls
// were outstanding.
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

// Each calls do n times per period, evenly spaced, each time in a new goroutine.
func (l *OpenLoad) Each(ctx context.Context, n int, period time.Duration, do func(ctx context.Context, i int, due time.Duration)) {
	for i := 0; ; i++ {
		due := time.Duration(i) * period / time.Duration(n)
		if !l.Reach(ctx, due) {
			return
		}
		l.running.Go(func() { do(ctx, i, due) })
	}
}

// TimesDue returns how many calls are scheduled before end, at n per period.
func TimesDue(n int, period, end time.Duration) int {
	return int((max(end, 0)*time.Duration(n) + period - 1) / period)
}

// Reach waits until the due time, and reports whether the load is still running.
func (l *OpenLoad) Reach(ctx context.Context, due time.Duration) bool {
	if due >= l.During {
		return false
	}
	if early := due - time.Since(l.Began); early > 0 {
		return Wait(ctx, early) == nil
	}
	return ctx.Err() == nil
}

// Call makes and records a call that is due, and returns the revision that it wrote.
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
	case ctx.Err() != nil: // the load has ended, so the latency is a lower bound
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

// CallAtRate makes calls at a fixed rate until the function during returns. It makes at least one call, and returns the latencies.
func CallAtRate(ctx context.Context, rate int, during func() error, call func(context.Context) error) (times []time.Duration, err error) {
	l := &OpenLoad{Began: time.Now(), During: 24 * time.Hour, WaitingMax: rate * int(AnswerGrace/time.Second)}
	behind := l.Run(ctx, func(ctx context.Context) {
		issuing, stop := context.WithCancel(ctx)
		l.running.Go(func() {
			defer stop()
			err = during()
		})
		l.Each(issuing, rate, time.Second, func(_ context.Context, _ int, due time.Duration) {
			_, _ = l.Call(ctx, 0, due, func(ctx context.Context) (int64, error) { return 0, call(ctx) }) // an error is recorded in l.Failure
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

// CallStats summarizes the calls of one kind.
type CallStats struct {
	Kind string `json:"kind"`
	// Asked is the offered rate per second, and Reached is the achieved rate.
	Asked   float64 `json:"asked_per_second"`
	Reached float64 `json:"reached_per_second"`
	// Latencies count from a call's scheduled time. Failed calls count as the maximum duration.
	P50  time.Duration `json:"p50_ns"`
	P99  time.Duration `json:"p99_ns"`
	P999 time.Duration `json:"p99_9_ns"`
}

// StatsOf summarizes the calls that were due in a time range. There must be at least one such call.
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
