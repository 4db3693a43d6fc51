package verify

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/anishathalye/porcupine"
)

// A Port adapts a protocol's key-value API to the workload. It makes the calls and classifies their errors.
type Port interface {
	// Ask makes a call. A failed precondition is reported in the output, not as an error.
	Ask(ctx context.Context, in Input) (Output, error)
	// Unknown reports whether a failed write may have been applied, or may still be applied later.
	Unknown(err error) bool
	// Outage reports whether an error can be explained by a stopped or unreachable node, or by a short timeout.
	Outage(err error) bool
}

// failuresKept is the maximum number of failed calls that are recorded.
const failuresKept = 100

// A Workload runs concurrent callers that make random key-value calls, and records their history.
type Workload struct {
	Ports []Port // the callers are distributed over these ports
	Seed  uint64
	// Callers is the number of concurrent callers. Readers is how many of them only read.
	Callers, Readers int
	// Calls is the total number of calls to make, unless Stop is called first.
	Calls int64
	// Rest is the maximum pause between two calls of a caller.
	Rest time.Duration
	// Patience, if nonzero, makes every fourth caller sometimes use a short random timeout of at most this duration.
	Patience time.Duration
	// Timeout limits every call. If it is 0, only the port's own timeout applies.
	Timeout time.Duration

	// pace, if set, is called before each call to limit the rate.
	pace func(context.Context)

	Start   time.Time // the origin of the history's timestamps
	stopped atomic.Bool
	// Epoch selects the current set of key groups. The checker examines each group separately, so advancing the epoch keeps the
	// checked histories short.
	Epoch  atomic.Int64
	Made   atomic.Int64
	values atomic.Int64 // the last value written

	mu      sync.Mutex
	history []porcupine.Operation
	Failed  []string // the first calls that failed because of an outage
	err     error    // the errors that no outage can explain
}

// Run makes the calls, then lists every group, and returns the history.
func (w *Workload) Run(ctx context.Context) ([]porcupine.Operation, error) {
	var calling sync.WaitGroup
	first := int(w.Epoch.Load())
	for id := range w.Callers {
		c := &caller{
			Workload: w, id: id, port: w.Ports[id%len(w.Ports)],
			random: rand.New(rand.NewPCG(w.Seed, uint64(id))), //nolint:gosec // the numbers only choose calls, and are not security-sensitive
		}
		calling.Go(func() { c.run(ctx) })
	}
	calling.Wait()
	reader := &caller{Workload: w, id: w.Callers, port: w.Ports[0]}
	for group := first * groups; group < groups*int(w.Epoch.Load()+1); group++ {
		if group%groups == 0 && ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if err := reader.make(ctx, Input{Kind: List, Group: group}); err != nil {
			w.fail(err)
		}
	}
	return w.history, w.err
}

// Stop tells the callers to make no further calls.
func (w *Workload) Stop() { w.stopped.Store(true) }

// Now returns the current timestamp for the history, in nanoseconds since Start.
func (w *Workload) Now() int64 { return time.Since(w.Start).Nanoseconds() }

func (w *Workload) record(op porcupine.Operation) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.history = append(w.history, op)
}

func (w *Workload) giveUp(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.Failed) < failuresKept {
		w.Failed = append(w.Failed, err.Error())
	}
}

func (w *Workload) fail(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.err = errors.Join(w.err, err)
}

// caller is a single client of a workload, which makes its calls sequentially.
type caller struct {
	*Workload
	id     int
	port   Port
	random *rand.Rand
	// seen holds the last version of each key that this caller has observed, for the groups of one epoch.
	seen  [groups][KeysPerGroup]Version
	since int64 // the epoch that seen belongs to
}

func (c *caller) run(ctx context.Context) {
	for c.Made.Add(1) <= c.Calls && !c.stopped.Load() && ctx.Err() == nil {
		if c.pace != nil {
			c.pace(ctx)
		}
		if err := c.makeAny(ctx); err != nil {
			c.fail(err)
			return
		}
		if c.Rest > 0 {
			<-time.After(time.Duration(c.random.Int64N(int64(c.Rest))))
		}
	}
}

// makeAny makes a random call.
func (c *caller) makeAny(ctx context.Context) error {
	timeout := c.Timeout
	if c.Patience > 0 && c.id%4 == 0 && c.random.IntN(2) == 0 {
		timeout = time.Duration(c.random.Int64N(int64(c.Patience)))
	}
	if timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	return c.make(ctx, c.choose())
}

// make makes a call, and records it in the history if it succeeded or is a write with an unknown outcome. It returns an
// error only if an outage cannot explain the failure.
func (c *caller) make(ctx context.Context, in Input) error {
	op := porcupine.Operation{ClientId: c.id, Input: in, Call: c.Now()}
	out, err := c.port.Ask(ctx, in)
	op.Return = c.Now()
	switch {
	case err == nil:
		c.learn(in, out)
	case in.Kind.Writes() && c.port.Unknown(err):
		c.giveUp(fmt.Errorf("%s: %w", describe(in, out), err))
		out, op.Return = Output{Unknown: true}, Never
	case c.port.Outage(err):
		c.giveUp(fmt.Errorf("%s: %w", describe(in, out), err))
		return nil
	default:
		return fmt.Errorf("%s: %w", describe(in, out), err)
	}
	op.Output = out
	c.record(op)
	return nil
}

// choose picks a random call.
func (c *caller) choose() Input {
	kinds := []Kind{Get, Get, Get, List, Count, Put, Put, PutBoth, Remove, Replace, Replace, Swap, Swap}
	if c.id >= c.Callers-c.Readers {
		kinds = kinds[:5]
	}

	if epoch := c.Epoch.Load(); epoch != c.since {
		c.seen, c.since = [groups][KeysPerGroup]Version{}, epoch
	}

	in := Input{Kind: kinds[c.random.IntN(len(kinds))], Group: int(c.since)*groups + c.random.IntN(groups)}
	key := c.random.IntN(KeysPerGroup)
	switch in.Kind {
	case List, Count:
	case PutBoth:
		in.Key, in.Other = key, (key+1)%KeysPerGroup
	case Replace, Swap:
		in.Key, in.Expected = key, c.seen[in.Group%groups][key].Revision
		if in.Expected == 0 {
			in.Kind = Get // no revision is known yet to compare against
		}
	default:
		in.Key = key
	}

	if in.Kind.Writes() {
		in.Value = int(c.values.Add(1))
	}
	return in
}

// learn records the revisions in a response, so that later conditional writes can use them.
func (c *caller) learn(in Input, out Output) {
	seen := &c.seen[in.Group%groups]
	switch in.Kind {
	case Get, List:
		for key, found := range out.Found {
			if found.Revision != 0 {
				seen[key] = found
			}
		}
	case Put, PutBoth:
		seen[in.Key].Revision = out.Revision
	case Swap, Replace:
		if out.Done {
			seen[in.Key].Revision = out.Revision
		} else if found := out.Found[in.Key]; found.Revision != 0 {
			seen[in.Key] = found
		}
	default:
	}
}

// GroupPrefix returns the common prefix of a group's keys.
func GroupPrefix(group int) string { return "group" + strconv.Itoa(group) + "/" }

// KeyName returns the name of a key in a group.
func KeyName(group, key int) string { return GroupPrefix(group) + strconv.Itoa(key) }
