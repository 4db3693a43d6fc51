package host

import (
	"errors"
	"fmt"
	"runtime"
	"sync/atomic"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host/internal/engine"
	"github.com/flotillakv/flotilla/shards/host/internal/lifecycle"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/store"
)

// applyState tracks whether the Raft engine is using a replica. The engine loads and unloads a replica asynchronously, some
// time after the replica is started and stopped.
type applyState struct {
	loaded, unloaded atomic.Bool
	// restoring is set while the replica restores a snapshot.
	restoring atomic.Bool
	// began is when the current batch was handed to the replica. Only the apply goroutine uses it.
	began shards.Moment
	// proposed is set once the replica has applied an entry that it proposed itself, so it has replayed its log. Only the apply
	// goroutine uses it.
	proposed bool
}

// applyHooks implements engine.ApplyHooks.
type applyHooks struct {
	shard      *shard
	supervisor *supervisor
}

func (a *applyHooks) Loaded() { a.shard.apply.loaded.Store(true) }

func (a *applyHooks) Unloaded() {
	a.supervisor.loaded.Add(-1)
	a.shard.apply.unloaded.Store(true)
}

func (a *applyHooks) BeginApply(last uint64) bool {
	s := a.shard
	if !s.state().MayApply() {
		return false
	}
	s.saved.advance(last)
	s.apply.began = shards.Now()
	s.views.changes.Add(1)
	return true
}

func (a *applyHooks) EndApply(batch engine.Batch) {
	s := a.shard
	s.views.changes.Add(1)
	if batch.Entries == 0 {
		return
	}

	took := shards.Now().Since(s.apply.began)
	s.metrics.applied.Observe(took.Seconds())
	if s.apply.proposed || s.state().IsCaughtUp() {
		// Replaying the log after a start says nothing about the current load, so it is not counted. A replica is known to have
		// caught up only once it is read, which may never happen to the leader of a shard that is only written.
		s.load.work.applied(batch, took)
		s.load.count(s.replica.Work())
	}

	if batch.Entries == 1 && batch.Commands == 1 {
		// Yield the CPU, so that the caller who is waiting for this result runs first. Otherwise, the engine's remaining work
		// would delay the response.
		runtime.Gosched()
	}
}

func (a *applyHooks) BeginRestore()         { a.setRestoring(true) }
func (a *applyHooks) EndRestore()           { a.setRestoring(false) }
func (a *applyHooks) Failed(err error)      { a.supervisor.fail(a.shard, err) }
func (a *applyHooks) FlushFailed(err error) { a.supervisor.exit(a.shard, err) }

func (a *applyHooks) setRestoring(restoring bool) {
	a.shard.apply.restoring.Store(restoring)
	a.shard.views.changes.Add(1)
}

// applyListener implements replica.Listener. It passes the results of applied entries to the callers that wait for them.
type applyListener struct {
	shard   *shard
	serving *serving
}

func (l *applyListener) Applied(header machine.Header, results []machine.Result) {
	if header.Proposer == l.shard.proposer.id {
		l.shard.apply.proposed = true
		l.shard.proposer.applied(header.Sequence, results, l.shard.replica.Effort(), l.shard.apply.began)
	}
}

func (l *applyListener) Signaled(signals []machine.Signal) {
	l.shard.waits.signal(signals)
	l.serving.signalPush(l.shard, signals)
	l.shard.announceDeadline()
}

func (l *applyListener) Halted(err error) {
	s := l.shard
	if errors.As(err, new(*shards.ApplyError)) || s.rows.NoteDamage(err) || s.state() == lifecycle.Offline && errors.Is(err, store.ErrClosed) {
		// These errors affect only this replica, so the process keeps running. See supervisor.fail and ReplaceStore.
		return
	}
	s.logger().Error("replica cannot continue", "err", err)
	s.env.onHalt(fmt.Errorf("shard %d: %w", s.id, err))
}

func (l *applyListener) Unsent(err error) {
	l.shard.logger().Error("sending a snapshot failed, will retry", "err", err)
}
