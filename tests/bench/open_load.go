package main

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
	// never is how long a call took that failed.
	never = time.Duration(math.MaxInt64)
	// answerGrace is how long after the end of an open load answers still count.
	answerGrace = 5 * time.Second
)

// errBehind ends the load of a server that does not keep up.
var errBehind = errors.New("the server does not keep up")

// openLoad makes calls when they are due, whether or not earlier ones were answered.
type openLoad struct {
	began time.Time
	// during is for how long calls become due, from when it began.
	during time.Duration
	// waitingMax is how many calls may wait for an answer. With more the load ends.
	waitingMax int
	// answered is told of each call that was answered. It may be nil.
	answered func()

	giveUp  context.CancelCauseFunc
	running sync.WaitGroup
	// ended is how long it took until the last answer.
	ended time.Duration

	mu      sync.Mutex // guards what follows
	waiting int
	calls   []openCall
	failure error // of the first call that failed
}

// openCall is a call that was made.
type openCall struct {
	kind callKind
	// due is counted from the beginning of the load, and took from when the call was due.
	due, took time.Duration
	// revision is that of its write; 0 if it was not answered, or failed.
	revision int64
}

// run makes the calls that the plans ask for, and waits for their answers. It returns
// errBehind if the server left too many unanswered.
func (l *openLoad) run(ctx context.Context, plans ...func(context.Context)) error {
	ctx, l.giveUp = context.WithCancelCause(ctx)
	defer l.giveUp(nil)
	for _, plan := range plans {
		l.running.Go(func() { plan(ctx) })
	}
	defer time.AfterFunc(l.during+answerGrace, func() { l.giveUp(errBehind) }).Stop()
	l.running.Wait()
	l.ended = time.Since(l.began)
	return context.Cause(ctx)
}

// each does something n times in every period, at even times, each on a goroutine of its own.
func (l *openLoad) each(ctx context.Context, n int, period time.Duration, do func(ctx context.Context, i int, due time.Duration)) {
	for i := 0; ; i++ {
		due := time.Duration(i) * period / time.Duration(n)
		if !l.reach(ctx, due) {
			return
		}
		l.running.Go(func() { do(ctx, i, due) })
	}
}

// timesDue is how often each does something before the end.
func timesDue(n int, period, end time.Duration) int {
	return int((max(end, 0)*time.Duration(n) + period - 1) / period)
}

// reach waits until something is due, and reports whether it still is to be done.
func (l *openLoad) reach(ctx context.Context, due time.Duration) bool {
	if due >= l.during {
		return false
	}
	if early := due - time.Since(l.began); early > 0 {
		return wait(ctx, early) == nil
	}
	return ctx.Err() == nil
}

// call makes a call that is due now or was before, and returns the revision that it wrote.
func (l *openLoad) call(ctx context.Context, kind callKind, due time.Duration, do func(context.Context) (int64, error)) (int64, error) {
	l.mu.Lock()
	l.waiting++
	behind := l.waiting > l.waitingMax
	l.mu.Unlock()
	if behind {
		l.giveUp(errBehind)
	}
	revision, err := do(ctx)
	made := openCall{kind: kind, due: due, took: time.Since(l.began) - due, revision: revision}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.waiting--
	switch {
	case err == nil:
		if l.answered != nil {
			l.answered()
		}
	case ctx.Err() != nil: // the load has ended: it took at least so long
		made.revision = 0
	default:
		made.revision, made.took = 0, never
		if l.failure == nil {
			l.failure = fmt.Errorf("%s: %w", kind, err)
		}
	}
	l.calls = append(l.calls, made)
	return revision, err
}

// callAtRate makes open-loop calls for as long as during runs, and returns their latencies, at least one.
func callAtRate(ctx context.Context, rate int, during func() error, call func(context.Context) error) (times []time.Duration, err error) {
	l := &openLoad{began: time.Now(), during: 24 * time.Hour, waitingMax: rate * int(answerGrace/time.Second)}
	behind := l.run(ctx, func(ctx context.Context) {
		issuing, stop := context.WithCancel(ctx)
		l.running.Go(func() {
			defer stop()
			err = during()
		})
		l.each(issuing, rate, time.Second, func(_ context.Context, _ int, due time.Duration) {
			_, _ = l.call(ctx, 0, due, func(ctx context.Context) (int64, error) { return 0, call(ctx) }) // sets l.failure
		})
	})
	for _, c := range l.calls {
		times = append(times, c.took)
	}
	if err = errors.Join(err, behind, errors.Unwrap(l.failure)); err == nil && len(times) == 0 {
		err = errors.New("the load ended before its first call")
	}
	return times, err
}

// callStats is what became of the calls of a kind.
type callStats struct {
	Kind string `json:"kind"`
	// Asked is how many were due a second, and Reached how many were answered.
	Asked   float64 `json:"asked_per_second"`
	Reached float64 `json:"reached_per_second"`
	// Times count from when a call was due. Those of calls that failed are the largest number.
	P50  time.Duration `json:"p50_ns"`
	P99  time.Duration `json:"p99_ns"`
	P999 time.Duration `json:"p99_9_ns"`
}

// statsOf sums up the calls that were due from one time to another, at least one of them.
func statsOf(calls []openCall, from, to time.Duration) callStats {
	var took []time.Duration
	answered := 0
	for _, c := range calls {
		if c.due >= from && c.due < to {
			took = append(took, c.took)
		}
		if at := c.due + c.took; c.revision != 0 && at >= from && at < to {
			answered++
		}
	}
	slices.Sort(took)
	return callStats{
		Reached: perSecond(answered, to-from),
		P50:     percentile(took, 50), P99: percentile(took, 99), P999: perMille(took, 999),
	}
}
