// Package catchup limits how long a read waits for one replica to catch up, before it is sent to another. It also
// decides how many reads wait at once.
package catchup

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/shards"
)

// recheckInterval is how often a slow leader is checked for its quorum.
const recheckInterval = 100 * time.Millisecond

// Host reports on the replicas of this node.
type Host interface {
	// LeadsQuorum reports whether the node leads the shard and hears from its followers. Every other replica would have to ask it,
	// so trying them cannot save time.
	LeadsQuorum(shard shards.ShardID) bool
	// RoundTrip returns the round-trip time between the shard's replicas, or 0 if it is unknown.
	RoundTrip(shard shards.ShardID) time.Duration
	// OverlapInterval returns the time between the starts of overlapping ReadIndex rounds, or 0 if they do not overlap.
	OverlapInterval(shard shards.ShardID) time.Duration
}

// NetworkTime returns the longest time that a healthy replica on local waits for the network to catch up. That is one round trip to
// the leader, and one from there to a quorum. It returns 0 if the time is unknown.
func NetworkTime(local Host, shard shards.ShardID) time.Duration {
	return 2 * local.RoundTrip(shard)
}

// The states of a Limit.
const (
	waiting int32 = iota
	caughtUp
	expired
)

// A Limit cancels a read with a *shards.NotLeaderError unless the read begins in time.
type Limit struct {
	shard  shards.ShardID
	state  atomic.Int32
	timer  *time.Timer
	cancel context.CancelCauseFunc
}

// Within returns the context for a read on local. The limit is extended for as long as LeadsQuorum is true. The caller must
// call Release.
func Within(ctx context.Context, limit time.Duration, local Host, shard shards.ShardID) (context.Context, *Limit) {
	ctx, cancel := context.WithCancelCause(ctx)
	l := &Limit{shard: shard, cancel: cancel}
	l.timer = time.AfterFunc(limit, func() {
		for local.LeadsQuorum(shard) {
			if !pacing.Sleep(ctx, recheckInterval) {
				return
			}
		}
		if l.state.CompareAndSwap(waiting, expired) {
			cancel(&shards.NotLeaderError{Shard: shard})
		}
	})
	return ctx, l
}

// CaughtUp lifts the limit, or returns an error if it has already expired.
func (l *Limit) CaughtUp() error {
	l.timer.Stop()
	if l.state.CompareAndSwap(waiting, caughtUp); l.state.Load() == expired {
		return &shards.NotLeaderError{Shard: l.shard}
	}
	return nil
}

// Release cancels the context.
func (l *Limit) Release() {
	l.timer.Stop()
	l.cancel(nil)
}
