package host

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host/internal/engine"
)

// A reader brings one replica up to date for linearizable reads, with Raft's ReadIndex protocol.
//
// A linearizable read is never stale: it sees every write that was acknowledged before the read began. The argument is:
//
//  1. A write is acknowledged only after its entry is committed (P4).
//  2. A read joins a round that has not started yet (catchUp), and a round is completed only by a request that was sent after
//     it started (serve). That request is therefore sent after the read began, and so after the write was committed.
//  3. The leader responds with its commit index, after a quorum has confirmed with heartbeats that it is still the leader. It
//     does so only once it has committed an entry in its own term, so its commit index includes all earlier commits. A deposed
//     leader cannot get that confirmation. No step depends on a clock.
//  4. The engine completes the request when the local replica has applied that index, and applied entries are readable (R1).
//     A replica that fails to apply an entry is stopped before the engine can count the entry as applied (supervisor.fail).
//  5. shard.read opens its view after that, or reuses one that is known to show the same state (V1).
//
// Sharing a round makes reads cheap: one round trip serves all reads that arrived during the previous one. A read cannot join the
// round in progress, because the leader may have chosen that round's index before the write was committed.
//
// On a slow network, waiting for the round in progress would add up to a whole round trip to each read. The next round then starts
// after a short interval instead, with a request of its own, and several rounds are open at once. The argument above does not
// depend on when a round starts, so a wrong estimate of the network can only cost time.
//
// A node without peers skips all of this: see shard.hasAllWrites.
type reader struct {
	shard   shards.ShardID
	engine  *engine.Engine
	timeout time.Duration
	rtt     time.Duration
	metrics *shardMetrics
	// overlap returns the shard's Host.OverlapInterval.
	overlap func() time.Duration
	// retryTimer fires when the latest ReadIndex request should be retried, and overlapTimer when the next round may start.
	retryTimer, overlapTimer *time.Timer
	// stalled is set while the engine waits for the disk. See stall.go.
	stalled atomic.Bool

	mu   sync.Mutex
	next *round        // the round that new reads join; nil if no read is waiting for it
	wake chan struct{} // signals that a read is waiting for the next round
	// changed signals a leader change. Requests to the previous leader may never complete.
	changed chan struct{}
	closed  bool
	// The closing channel is closed when the reader shuts down.
	closing chan struct{}

	done sync.WaitGroup
}

// These are the initial and the maximum time that a follower waits for a ReadIndex request before it retries. Retries are needed
// because the request or its response may be lost, which is common on a new replica. The time must also be long enough for the
// follower to apply the entries that were committed earlier.
const (
	readIndexRetryMin = 250 * time.Millisecond
	readIndexRetryMax = time.Second
)

// retryRTTs is the delay, in units of Config.RTT, before a dropped request is retried. A new leader drops requests until it has
// committed an entry.
const retryRTTs = 2

// overlappingRoundsMax is the number of open rounds beyond which a slow network starts no more of them. A follower's round takes
// two round trips: one to the leader, and one from there to a quorum.
const overlappingRoundsMax = 2 * overlapsPerRoundTrip

// errNextRound means that a request is still pending, and that the next round should start now.
var errNextRound = errors.New("the next round is due")

type round struct {
	done chan struct{}
	err  error // set before done is closed
	// deadline is when the round fails.
	deadline time.Time
}

func newReader(shard shards.ShardID, e *engine.Engine, cfg Config, m *shardMetrics, overlap func() time.Duration) *reader {
	r := &reader{
		shard: shard, engine: e, timeout: cfg.ProposeTimeout, rtt: cfg.RTT, metrics: m, overlap: overlap,
		retryTimer: time.NewTimer(0), overlapTimer: time.NewTimer(0),
		wake: make(chan struct{}, 1), changed: make(chan struct{}, 1), closing: make(chan struct{}),
	}
	r.done.Go(r.run)
	return r
}

// catchUp waits until the replica has applied everything that was committed before the call.
func (r *reader) catchUp(ctx context.Context) error {
	r.mu.Lock()
	if r.closed {
		r.mu.Unlock()
		return shards.ErrStopping
	}
	if r.next == nil {
		r.next = &round{done: make(chan struct{})}
		select {
		case r.wake <- struct{}{}:
		default:
			// A signal is already pending, which is enough. It is left over from an earlier round that serve started during a
			// retry, without consuming the signal.
		}
	}
	joined := r.next
	r.mu.Unlock()

	select {
	case <-joined.done:
		return joined.err
	case <-ctx.Done():
		return fmt.Errorf("wait for shard %d to catch up: %w", r.shard, context.Cause(ctx))
	}
}

// close rejects new reads, serves the waiting reads, and waits for the reader's goroutine to exit.
func (r *reader) close() {
	r.mu.Lock()
	if !r.closed {
		r.closed = true
		close(r.wake)
		close(r.closing)
	}
	r.mu.Unlock()
	r.done.Wait()
}

func (r *reader) run() {
	for range r.wake {
		r.serve()
	}
}

// leaderChanged makes the open rounds retry at once. It does not block.
func (r *reader) leaderChanged() {
	select {
	case r.changed <- struct{}{}:
	default:
	}
}

// serve sends ReadIndex requests until no round is open. Raft drops requests until the leader has committed an entry in its
// term, and messages can be lost, so it repeats them.
//
// On slow disks, each request takes longer than the retry delay. serve therefore keeps waiting for earlier requests after it has
// sent a new one. It also starts the next round with the next retry, rather than after the current round has finished, so several
// rounds can be open, as on a slow network. A response completes exactly the rounds that had started before its request was sent.
// That includes older rounds, whose own response may never come: if dragonboat confirms several requests at once, a follower
// receives a response only to the newest.
func (r *reader) serve() {
	var open openRounds
	defer open.end()
	retryDelay := readIndexRetryMin
	for {
		if next := r.startRound(); next != nil {
			open.rounds, retryDelay = append(open.rounds, next), readIndexRetryMin
		}
		for len(open.rounds) > 0 && (r.stalled.Load() || time.Now().After(open.rounds[0].deadline)) {
			open.finishThrough(open.rounds[0], &shards.NotLeaderError{Shard: r.shard})
		}
		if len(open.rounds) == 0 {
			return
		}

		last := open.rounds[len(open.rounds)-1]
		err := r.readIndex(retryDelay, &open)
		if errors.Is(err, errNextRound) {
			continue
		}
		if !errors.Is(err, engine.ErrNotReady) && !errors.Is(err, engine.ErrBusy) {
			open.finishThrough(last, err)
			return
		}

		retryDelay = pacing.Backoff{First: readIndexRetryMin, Max: readIndexRetryMax}.Next(retryDelay)
		select {
		case <-time.After(retryRTTs * r.rtt):
		case completed := <-open.completed:
			open.finishThrough(completed, nil)
		case <-r.changed: // a leader has been elected, so retry at once
		case <-r.closing:
			open.finishThrough(last, shards.ErrStopping)
			return
		}
	}
}

// startRound returns the round that waiting reads have joined, and makes later reads join a new round. It returns nil if no read
// is waiting.
func (r *reader) startRound() *round {
	r.mu.Lock()
	defer r.mu.Unlock()
	next := r.next
	if r.next = nil; next != nil {
		next.deadline = time.Now().Add(r.timeout)
		r.metrics.readRounds.Inc()
	}
	return next
}

// hasNextRound reports whether a read is waiting for a round to start.
func (r *reader) hasNextRound() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.next != nil
}

// readIndex sends one request for all open rounds, and waits until it has ended or another request is due.
func (r *reader) readIndex(retryDelay time.Duration, open *openRounds) error {
	select {
	case <-r.changed: // discard the signal of an earlier leader change, which does not affect this request
	default:
	}
	request, err := r.engine.ReadIndex(r.shard, r.timeout)
	switch {
	case errors.Is(err, engine.ErrClosed):
		return shards.ErrStopping
	case errors.Is(err, engine.ErrNotFound):
		return notFound(r.shard)
	case err != nil:
		return err
	}

	r.retryTimer.Reset(retryDelay)
	defer r.retryTimer.Stop()
	var intervalOver <-chan time.Time
	if interval := r.overlap(); interval > 0 {
		r.overlapTimer.Reset(interval)
		defer r.overlapTimer.Stop()
		intervalOver = r.overlapTimer.C
	}
	for mayOverlap := false; len(open.rounds) > 0; {
		var wake <-chan struct{}
		if mayOverlap && len(open.rounds) < overlappingRoundsMax {
			wake = r.wake
		}
		select {
		case <-intervalOver:
			mayOverlap = true
		case <-wake:
			if r.hasNextRound() {
				open.await(request)
				return errNextRound
			}
		case result := <-request.Done():
			return r.outcomeError(request.Finish(&result))
		case <-r.retryTimer.C:
			open.await(request)
			return engine.ErrNotReady
		case completed := <-open.completed:
			open.finishThrough(completed, nil)
		case <-r.changed:
			return engine.ErrNotReady
		case <-r.closing:
			return shards.ErrStopping
		}
	}
	return nil
}

func (r *reader) outcomeError(outcome engine.Outcome) error {
	switch outcome {
	case engine.Completed:
		return nil
	case engine.Dropped, engine.TimedOut:
		return engine.ErrNotReady
	case engine.Stopped:
		return shards.ErrStopping
	default:
		return &shards.NotLeaderError{Shard: r.shard}
	}
}

// openRounds has the rounds that wait for a response, oldest first. The channels are created only when a request has to be
// awaited in the background (see await).
type openRounds struct {
	rounds []*round
	// When a request that is awaited in the background succeeds, completed receives the newest round that the request covers.
	completed chan *round
	ended     chan struct{}
}

// finishThrough finishes a round and all older rounds, unless that has already happened.
func (o *openRounds) finishThrough(last *round, err error) {
	count := slices.Index(o.rounds, last) + 1
	for _, finished := range o.rounds[:count] {
		finished.err = err
		close(finished.done)
	}
	o.rounds = o.rounds[count:]
}

// await waits in the background for the latest request, until the engine completes it or times it out.
func (o *openRounds) await(request engine.Request) {
	if o.completed == nil {
		o.completed, o.ended = make(chan *round), make(chan struct{})
	}
	last, completed, ended := o.rounds[len(o.rounds)-1], o.completed, o.ended
	go func() {
		select {
		case result := <-request.Done():
			if request.Finish(&result) == engine.Completed {
				select {
				case completed <- last:
				case <-ended:
				}
			}
		case <-ended:
		}
	}()
}

func (o *openRounds) end() {
	if o.ended != nil {
		close(o.ended)
	}
}
