package verify

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// A Verdict is the outcome of a check.
type Verdict string

// These are the possible verdicts.
const (
	Passed       Verdict = "passed"
	Inconclusive Verdict = "inconclusive"
	Violated     Verdict = "violated"
)

// A Finding is the verdict on one primitive.
type Finding struct {
	Name    string
	Verdict Verdict
	// Summary describes how much was checked. Seen lists the violations, or the reasons why the check was inconclusive.
	Summary string
	Seen    []string
	// History is the recorded calls as text, and is set only after a violation. Picture is an HTML
	// visualization of them, if one is available.
	History, Picture []byte
}

// seenMax limits the number of problems that a part reports, since one bug usually shows up many times.
const seenMax = 10

// Bounds limits the time and memory that a Part may use to finish.
type Bounds struct {
	// Patience is how long the operations in progress may take to complete.
	Patience time.Duration
	// CheckTime limits the duration of the linearizability check. CheckBytes limits the process's heap during that check, and 0
	// means no memory limit.
	CheckTime  time.Duration
	CheckBytes uint64
}

// A violationError reports a violated consistency guarantee (V1).
type violationError struct{ error }

func violated(format string, parts ...any) error { return violationError{fmt.Errorf(format, parts...)} }

func isViolation(err error) bool { return errors.As(err, new(violationError)) }

// A Part tests one primitive, such as keys or locks. It runs that primitive's callers until Finish is called.
type Part struct {
	// Name is the name of the primitive.
	Name string

	// run runs the callers until the worker pool is stopped. rest, which may be nil, is called afterwards to complete any work
	// that the callers left behind.
	run  func(context.Context)
	rest func(context.Context) error
	// count returns the number of successful operations. unit names what it counts, and needed is the minimum count for a
	// conclusive verdict. stuck, which may be nil, describes what has not finished after a timeout. count and stuck are called
	// with the worker pool's lock held.
	count  func() int
	unit   string
	needed int
	stuck  func() string
	// These functions are called once the history is complete. The check function, which may be nil, looks for violations. The
	// summary function describes what was tested, and the record function writes the history as text.
	check   func(context.Context, Bounds, *Finding) error
	summary func() string
	record  func(io.Writer)
	// epoch selects the current set of key or lock names. It is nil if the part always uses the same names.
	epoch *atomic.Int64

	workerPool *workerPool
	cancel     context.CancelFunc
	done       chan struct{}
}

// start runs the workers until the part is finished or ctx is done.
func (c *workerPool) start(ctx context.Context, p *Part) *Part {
	running, cancel := context.WithCancel(ctx)
	c.halted, c.halt = context.WithCancel(running)
	p.workerPool, p.cancel, p.done = c, cancel, make(chan struct{})
	go func() {
		defer close(p.done)
		p.run(running)
	}()
	return p
}

// plainly adapts a simple check function for use as Part.check. The function must be fast enough to need no time or memory limit.
// Every error that it returns is treated as a violation.
func plainly(check func() error) func(context.Context, Bounds, *Finding) error {
	return func(context.Context, Bounds, *Finding) error {
		if err := check(); err != nil {
			return violationError{err}
		}
		return nil
	}
}

// Count returns the number of successful operations so far.
func (p *Part) Count() int {
	p.workerPool.mu.Lock()
	defer p.workerPool.mu.Unlock()
	return p.count()
}

// Enough reports whether enough calls have succeeded for a verdict, or the callers have given up.
func (p *Part) Enough() bool { return p.Count() >= p.needed || p.workerPool.stopped.Load() }

// Advance switches the callers to new key or lock names. This keeps the history of each name short, and therefore quick to check.
func (p *Part) Advance() {
	if p.epoch != nil {
		p.epoch.Add(1)
	}
}

// Finish stops the callers, waits for their operations to complete, and checks the history.
func (p *Part) Finish(ctx context.Context, b Bounds) Finding {
	defer p.cancel()
	f := Finding{Name: p.Name}
	ended, err := p.end(ctx, b.Patience)
	if err == nil && p.check != nil {
		err = p.check(ctx, b, &f)
	}

	count := p.Count()
	if err == nil && count < p.needed {
		err = fmt.Errorf("too few calls succeeded: %d %s, but a verdict requires %d", count, p.unit, p.needed)
	}
	if f.Summary = fmt.Sprintf("%d %s", count, p.unit); ended {
		f.Summary = p.summary()
	}

	switch {
	case err == nil:
		f.Verdict = Passed
		return f
	case isViolation(err):
		f.Verdict = Violated
		var history bytes.Buffer
		fmt.Fprintf(&history, "%s\n\n", err)
		if ended {
			p.record(&history)
		}
		f.History = history.Bytes()
	default:
		f.Verdict = Inconclusive
	}

	for line := range strings.Lines(err.Error()) {
		if line = strings.TrimRight(line, "\n"); len(f.Seen) < seenMax && !slices.Contains(f.Seen, line) {
			f.Seen = append(f.Seen, line)
		}
	}
	return f
}

// end stops the callers and waits for them to finish. It returns false if they do not finish in time, in which case they may
// still add to the history.
func (p *Part) end(ctx context.Context, patience time.Duration) (ended bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	p.workerPool.stop()
	select {
	case <-p.done:
	case <-ctx.Done():
		p.workerPool.mu.Lock()
		defer p.workerPool.mu.Unlock()
		late := fmt.Sprintf("the calls did not finish within %s", patience)
		if p.stuck != nil {
			late += ": " + p.stuck()
		}
		return false, errors.Join(errors.New(late), p.workerPool.err)
	}
	if err := p.workerPool.failure(); err != nil || p.rest == nil {
		return true, err
	}
	return true, p.rest(ctx)
}

// list writes a titled section of a history. Times in it are nanoseconds since the start.
func list[T any](w io.Writer, title string, all []T) {
	fmt.Fprintf(w, "# %s\n", title)
	for i, one := range all {
		fmt.Fprintf(w, "%d: %+v\n", i, one)
	}
}
