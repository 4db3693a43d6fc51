package verify

import (
	"context"
	"fmt"
	"io"
	"math"
	"sync/atomic"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/flotillakv/flotilla/ops/clients/verify/watches"
)

// Keys is a Part whose callers read and write keys.
type Keys struct {
	*Part
	// Answered counts, for each node, the responses received by the callers that use only that node.
	Answered []atomic.Int64
}

// StartKeys starts callers that read and write keys. Some are pinned to a single node, and the others fail over between nodes.
func StartKeys(ctx context.Context, s Stage) *Keys {
	c, k := s.workerPool(), &Keys{Answered: make([]atomic.Int64, len(s.Target.pinned))}
	var answered atomic.Int64
	w := &Workload{
		Seed: s.Seed, Calls: math.MaxInt64, Rest: 10 * time.Millisecond, Timeout: callTimeout, Start: c.began,
		pace: func(ctx context.Context) { c.pace(ctx, 1) },
	}

	for i, space := range c.spaces {
		pinned := counting{SDK{s.Target.pinned[i].Namespace(s.Namespace).KV}, &k.Answered[i]}
		w.Ports = append(w.Ports, counting{SDK{space.KV}, &answered}, counting{pinned, &answered})
	}
	w.Callers = max(12, len(w.Ports))

	var history []porcupine.Operation
	var since uint64
	k.Part = c.start(ctx, &Part{
		Name: "keys", needed: 201, unit: "calls", epoch: &w.Epoch,
		run: func(ctx context.Context) {
			context.AfterFunc(c.halted, w.Stop)
			var err error
			if since, err = watches.Revision(ctx, c.spaces[0].KV); err == nil {
				history, err = w.Run(ctx)
			}
			if err != nil {
				c.fail(err)
			}
		},
		rest: func(ctx context.Context) error {
			settled, err := Settled(ctx, c.spaces[0].KV, since, history)
			if err == nil {
				history = settled
			}
			return err
		},
		check: func(ctx context.Context, b Bounds, f *Finding) error {
			return linearize(ctx, KeysModel(), history, b, f)
		},
		count:   func() int { return int(answered.Load()) },
		summary: func() string { return fmt.Sprintf("%d reads, writes and transactions", answered.Load()) },
		record:  func(w io.Writer) { writeHistory(w, KeysModel(), history) },
	})
	return k
}

// counting wraps a Port, and counts the responses that it receives.
type counting struct {
	Port
	answered *atomic.Int64
}

// Ask implements Port.
func (c counting) Ask(ctx context.Context, in Input) (Output, error) {
	out, err := c.Port.Ask(ctx, in)
	if err == nil {
		c.answered.Add(1)
	}
	return out, err
}
