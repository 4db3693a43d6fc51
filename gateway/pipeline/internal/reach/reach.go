// Package reach detects that this node cannot reach a shard's leader. Watches and waits make no requests, so they cannot
// distinguish a partition from a namespace without changes.
//
// A shard is probed only while it has subscribers, and all tenants share the probes.
package reach

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// probeInterval is the pause after a successful probe.
const probeInterval = time.Second

// ErrCutOff ends a watch or a wait that may be missing changes. The client retries it, because only the client can choose
// another node.
var ErrCutOff = &refusal.Error{
	Reason: flotillav1.Reason_REASON_NOT_LEADER, Code: codes.Unavailable,
	Message:    "this node cannot reach the namespace's leader, so its data may be stale",
	Advice:     "try again, on another node if possible",
	RetryAfter: 50 * time.Millisecond,
}

// UntilCutOff runs do, but cancels it and returns ErrCutOff if the subscription reports a failed probe.
func UntilCutOff(
	ctx context.Context, subscribe func(shards.ShardID, func()) (stop func(), err error), shard shards.ShardID, do func(context.Context) error,
) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stop, err := subscribe(shard, func() { cancel(ErrCutOff) })
	if err != nil {
		return err
	}
	defer stop()
	if err = do(ctx); err != nil && errors.Is(context.Cause(ctx), ErrCutOff) {
		return ErrCutOff
	}
	return err
}

// A Probe reports whether a shard's leader responds. It keeps trying for longer than an election takes before it returns false.
type Probe func(ctx context.Context, shard shards.ShardID) bool

// A Monitor probes the shards that have subscribers. It is safe for concurrent use.
type Monitor struct {
	probe  Probe
	ctx    context.Context //nolint:containedctx // canceled by Close
	cancel context.CancelFunc

	mu      sync.Mutex
	targets map[shards.ShardID]*target
}

// target is a shard that is being probed.
type target struct {
	subscribers map[*func()]struct{}
	// cutOff is true if the last probe failed.
	cutOff bool
	// polled is true if IsCutOff has returned true since the last probe began. Rejected clients do not subscribe.
	polled bool
}

// NewMonitor returns a Monitor.
func NewMonitor(probe Probe) *Monitor {
	ctx, cancel := context.WithCancel(context.Background()) //nolint:forbidigo // probes outlive the call that started them
	return &Monitor{probe: probe, ctx: ctx, cancel: cancel, targets: make(map[shards.ShardID]*target)}
}

// IsCutOff reports whether the last probe of a shard has failed.
func (m *Monitor) IsCutOff(shard shards.ShardID) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	t := m.targets[shard]
	if t == nil || !t.cutOff {
		return false
	}
	t.polled = true
	return true
}

// Subscribe calls cutOff after each failed probe of a shard. cutOff must not block, and may run once more after stop.
func (m *Monitor) Subscribe(shard shards.ShardID, cutOff func()) (stop func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	t := m.targets[shard]
	if t == nil {
		t = &target{subscribers: make(map[*func()]struct{})}
		m.targets[shard] = t
		m.schedule(shard, t)
	}
	t.subscribers[&cutOff] = struct{}{}
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(t.subscribers, &cutOff)
	}
}

// Close cancels the probes.
func (m *Monitor) Close() { m.cancel() }

// schedule probes a shard after a pause. A failed probe is repeated without one, so that recovery is noticed immediately.
func (m *Monitor) schedule(shard shards.ShardID, t *target) {
	time.AfterFunc(probeInterval, func() {
		for m.keep(shard, t) {
			reached := m.probe(m.ctx, shard) || m.ctx.Err() != nil
			for _, cutOff := range m.record(t, reached) {
				(*cutOff)()
			}
			if reached {
				m.schedule(shard, t)
				return
			}
		}
	})
}

// keep reports whether a shard still needs probes, and forgets it otherwise.
func (m *Monitor) keep(shard shards.ShardID, t *target) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.ctx.Err() != nil || len(t.subscribers) == 0 && !t.polled {
		delete(m.targets, shard)
		return false
	}
	t.polled = false
	return true
}

// record stores the result of a probe, and returns the subscribers to notify.
func (m *Monitor) record(t *target, reached bool) []*func() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if t.cutOff = !reached; reached {
		return nil
	}
	t.polled = t.polled || len(t.subscribers) > 0 // their clients are about to retry
	return slices.Collect(maps.Keys(t.subscribers))
}
