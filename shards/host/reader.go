package host

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/flotillakv/flotilla/shards"
)

// A reader makes this node's replica of one shard current: one ReadIndex round
// serves all reads that wait when it begins. A read that comes during a round
// joins the next one, because the round may have begun before a write that the
// read must see.
type reader struct {
	shard   shards.ShardID
	node    *dragonboat.NodeHost
	timeout time.Duration
	rtt     time.Duration
	metrics *shardMetrics
	// retryTimer is the timer of the question that was asked last.
	retryTimer *time.Timer
	// stalled is set while the engine waits for the disk: see stall.go.
	stalled atomic.Bool

	mu   sync.Mutex
	next *round        // the round that gathers reads; nil when none waits
	wake chan struct{} // holds one token while next waits
	// changed signals a leader change. Requests to the previous leader may never complete.
	changed chan struct{}
	closed  bool
	// closing is closed with the reader.
	closing chan struct{}

	done sync.WaitGroup
}

// A follower's initial and maximum retry delays. The request or response may be lost, as is usual on a new
// replica. The delay includes applying earlier commits.
const (
	readIndexRetryMin = 250 * time.Millisecond
	readIndexRetryMax = time.Second
)

// retryRTTs is after how long a read is asked again that was dropped: a new
// leader takes none before it has committed an entry.
const retryRTTs = 2

type round struct {
	done chan struct{}
	err  error // set before done is closed
}

func newReader(shard shards.ShardID, node *dragonboat.NodeHost, cfg Config, m *shardMetrics) *reader {
	r := &reader{
		shard: shard, node: node, timeout: cfg.ProposeTimeout, rtt: cfg.RTT, metrics: m, retryTimer: time.NewTimer(0),
		wake: make(chan struct{}, 1), changed: make(chan struct{}, 1), closing: make(chan struct{}),
	}
	r.done.Go(r.run)
	return r
}

// current returns once the replica has applied all that was committed before
// the call.
func (r *reader) current(ctx context.Context) error {
	r.mu.Lock()
	if r.closed {
		r.mu.Unlock()
		return shards.ErrStopping
	}
	if r.next == nil {
		r.next = &round{done: make(chan struct{})}
		r.wake <- struct{}{}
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
		r.mu.Lock()
		present := r.next
		r.next = nil
		r.mu.Unlock()
		present.err = r.readIndex()
		close(present.done)
	}
}

// leaderChanged has a round that is under way ask again. It does not block.
func (r *reader) leaderChanged() {
	select {
	case r.changed <- struct{}{}:
	default:
	}
}

// readIndex runs one round. Raft drops the request until the leader has committed an entry in its term, so
// it is retried for a while, which is safe.
//
// A response to any attempt completes the round, so earlier attempts stay open. Otherwise, the round would
// never finish if each took longer than the retry delay, as with a slow leader disk.
func (r *reader) readIndex() error {
	r.metrics.readRounds.Inc()
	giveUp := time.Now().Add(r.timeout)
	var late lateResponses
	defer late.end()
	for patience := readIndexRetryMin; !r.stalled.Load(); patience = min(2*patience, readIndexRetryMax) {
		err := r.readIndexOnce(patience, &late)
		if err == nil || !errors.Is(err, dragonboat.ErrShardNotReady) && !errors.Is(err, dragonboat.ErrSystemBusy) {
			return err
		}
		if time.Now().After(giveUp) {
			return &shards.NotLeaderError{Shard: r.shard}
		}
		select {
		case <-time.After(retryRTTs * r.rtt):
		case <-late.completed:
			return nil
		case <-r.changed: // there is a leader now
		case <-r.closing:
			return shards.ErrStopping
		}
	}
	return &shards.NotLeaderError{Shard: r.shard}
}

func (r *reader) readIndexOnce(patience time.Duration, late *lateResponses) error {
	select {
	case <-r.changed: // an earlier change is none of this attempt
	default:
	}
	request, err := r.node.ReadIndex(uint64(r.shard), r.timeout)
	switch {
	case errors.Is(err, dragonboat.ErrClosed):
		return shards.ErrStopping
	case errors.Is(err, dragonboat.ErrShardNotFound):
		return notFound(r.shard)
	case err != nil:
		return err
	}
	r.retryTimer.Reset(patience)
	defer r.retryTimer.Stop()
	var result dragonboat.RequestResult
	select {
	case result = <-request.ResultC():
		request.Release()
	case <-r.retryTimer.C:
		late.await(request)
		return dragonboat.ErrShardNotReady
	case <-late.completed: // here and below the request is left to the engine, which still has it
		return nil
	case <-r.changed:
		return dragonboat.ErrShardNotReady
	case <-r.closing:
		return shards.ErrStopping
	}
	switch {
	case result.Completed():
		return nil
	case result.Dropped(), result.Timeout():
		return dragonboat.ErrShardNotReady
	case result.Terminated():
		return shards.ErrStopping
	default:
		return &shards.NotLeaderError{Shard: r.shard}
	}
}

// lateResponses are the questions of one round that are still open. The zero value has none, and its channels are nil.
type lateResponses struct {
	// completed signals the first response.
	completed chan struct{}
	ended     chan struct{}
}

func (l *lateResponses) await(request *dragonboat.RequestState) {
	if l.completed == nil {
		l.completed, l.ended = make(chan struct{}, 1), make(chan struct{})
	}
	completed, ended := l.completed, l.ended
	go func() {
		select {
		case result := <-request.ResultC():
			if result.Completed() {
				select {
				case completed <- struct{}{}:
				default:
				}
			}
		case <-ended:
		}
	}()
}

func (l *lateResponses) end() {
	if l.ended != nil {
		close(l.ended)
	}
}
