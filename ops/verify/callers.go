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

// A Port is a way to the keys: how calls are spelt there, and what errors mean.
type Port interface {
	// Ask makes a call. What a condition refuses is an answer and no error.
	Ask(ctx context.Context, in Input) (Output, error)
	// Unknown is whether a write that failed may have happened, now or later.
	Unknown(err error) bool
	// Outage is whether a node that stops or cannot be reached, or a caller in a
	// hurry, explains an error.
	Outage(err error) bool
}

// failuresKept is how many failed calls are remembered.
const failuresKept = 100

// A Workload is callers that make random calls and write down what they see.
type Workload struct {
	Ports []Port // the callers share these
	Seed  uint64
	// Callers is how many call at the same time, of which the last so many readers
	// write nothing.
	Callers, Readers int
	// Calls is how many they make together, unless they are stopped before.
	Calls int64
	// Rest is how long a caller waits between two calls at most.
	Rest time.Duration
	// Patience is how long a call in a hurry waits at most; 0 if none is in a
	// hurry. Otherwise every fourth caller sometimes is.
	Patience time.Duration
	// Timeout bounds every call; 0 leaves it to the port.
	Timeout time.Duration

	// pace, if there is one, is waited for before each call.
	pace func(context.Context)

	Start   time.Time // of the history
	stopped atomic.Bool
	// Epoch counts through sets of groups. The checker looks at each by itself, so that
	// the histories that it looks at stay short.
	Epoch  atomic.Int64
	Made   atomic.Int64
	values atomic.Int64 // the last that was written

	mu      sync.Mutex
	history []porcupine.Operation
	Failed  []string // the first calls that an outage ended
	err     error    // of calls that no outage explains
}

// Run makes the calls, then lists every group, and returns the history.
func (w *Workload) Run(ctx context.Context) ([]porcupine.Operation, error) {
	var calling sync.WaitGroup
	first := int(w.Epoch.Load())
	for id := range w.Callers {
		c := &caller{
			Workload: w, id: id, port: w.Ports[id%len(w.Ports)],
			random: rand.New(rand.NewPCG(w.Seed, uint64(id))), //nolint:gosec // it chooses calls, and guards nothing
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

// Stop has the callers make no more calls.
func (w *Workload) Stop() { w.stopped.Store(true) }

// Now is the time of the history, in nanoseconds.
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

// caller makes one call after the other.
type caller struct {
	*Workload
	id     int
	port   Port
	random *rand.Rand
	// seen is the last version of each key that this caller was told of, in the
	// groups of an epoch.
	seen  [groups][KeysPerGroup]Version
	since int64 // the epoch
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

// make makes a call and records it. It returns errors that no outage explains.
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

// choose draws a call.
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
			in.Kind = Get // nothing to expect yet
		}
	default:
		in.Key = key
	}
	if in.Kind.Writes() {
		in.Value = int(c.values.Add(1))
	}
	return in
}

// learn remembers what can be expected of a key later.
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

// GroupPrefix is what the keys of a group begin with.
func GroupPrefix(group int) string { return "group" + strconv.Itoa(group) + "/" }

// KeyName is the name of a key of a group.
func KeyName(group, key int) string { return GroupPrefix(group) + strconv.Itoa(key) }
