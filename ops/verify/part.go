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

// A Verdict is what a check has come to.
type Verdict string

// The verdicts.
const (
	Passed       Verdict = "passed"
	Inconclusive Verdict = "inconclusive"
	Violated     Verdict = "violated"
)

// A Finding is the verdict on one primitive.
type Finding struct {
	Name    string
	Verdict Verdict
	// Summary says how much was checked, and Seen what was wrong or why nothing can be said.
	Summary string
	Seen    []string
	// History is the calls as text, if a promise was broken. Picture is a page for a browser that shows them, if there is one.
	History, Picture []byte
}

// seenMax limits a part's findings, since one bug shows many times.
const seenMax = 10

// Bounds limit the end of a Part.
type Bounds struct {
	// Patience is how long what was begun may take to come to its end.
	Patience time.Duration
	// CheckTime bounds the search for an order of the calls, and CheckBytes the memory of the process meanwhile; 0 is no limit to that.
	CheckTime  time.Duration
	CheckBytes uint64
}

// A violationError is a broken promise (V1).
type violationError struct{ error }

func violated(format string, parts ...any) error { return violationError{fmt.Errorf(format, parts...)} }

func isViolation(err error) bool { return errors.As(err, new(violationError)) }

// A Part runs one primitive's callers until it is finished.
type Part struct {
	// Name is that of the primitive.
	Name string

	// run has the callers work until the pool is stopped, and rest brings to an end what they left; it may be nil.
	run  func(context.Context)
	rest func(context.Context) error
	// count is how much has succeeded, in unit, of which needed make a verdict. stuck says what has not come to its end, and may be nil.
	// Both are called with the pool's lock held.
	count  func() int
	unit   string
	needed int
	stuck  func() string
	// check (optional), summary and record examine the completed history.
	check   func(context.Context, Bounds, *Finding) error
	summary func() string
	record  func(io.Writer)
	// epoch counts through sets of names; nil if it always uses the same.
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

// plainly is a check that takes no time worth a limit, and finds nothing but violations.
func plainly(check func() error) func(context.Context, Bounds, *Finding) error {
	return func(context.Context, Bounds, *Finding) error {
		if err := check(); err != nil {
			return violationError{err}
		}
		return nil
	}
}

// Count is how much has succeeded so far.
func (p *Part) Count() int {
	p.workerPool.mu.Lock()
	defer p.workerPool.mu.Unlock()
	return p.count()
}

// Enough reports whether enough calls have succeeded for a verdict, or the callers have given up.
func (p *Part) Enough() bool { return p.Count() >= p.needed || p.workerPool.stopped.Load() }

// Advance switches the callers to new names, to keep the checked histories short.
func (p *Part) Advance() {
	if p.epoch != nil {
		p.epoch.Add(1)
	}
}

// Finish stops the callers, lets what they began come to its end, and judges what they saw.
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

// end brings the callers to rest. Unless they have ended, they may still add to the history.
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

// list writes a part of a history, in which times are nanoseconds since the start.
func list[T any](w io.Writer, title string, all []T) {
	fmt.Fprintf(w, "# %s\n", title)
	for i, one := range all {
		fmt.Fprintf(w, "%d: %+v\n", i, one)
	}
}
