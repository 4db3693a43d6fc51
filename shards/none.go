package shards

import (
	"context"
	"fmt"
	"time"

	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// None stands in for host.Host on a node that has no replicas. It rejects every request with ErrShardNotFound.
type None struct{}

// Submit returns ErrShardNotFound.
func (None) Submit(id ShardID, _ *Call) error { return notFound(id) }

// QueryBatch returns ErrShardNotFound.
func (None) QueryBatch(_ context.Context, id ShardID, _ *QueryBatch) error { return notFound(id) }

// Watches returns ErrShardNotFound.
func (None) Watches(_ context.Context, id ShardID, _ time.Duration) (*watch.Hub, error) {
	return nil, notFound(id)
}

// Await returns ErrShardNotFound.
func (None) Await(id ShardID, _ *Wait) error { return notFound(id) }

// HasReplica always returns false.
func (None) HasReplica(ShardID) bool { return false }

// Leader always reports that the leader is unknown.
func (None) Leader(ShardID) (node string, term uint64) { return "", 0 }

// Presentable reports whether the local replica of a shard can serve requests. It always returns false, because the node has
// no replicas.
func (None) Presentable(ShardID) bool { return false }

func notFound(id ShardID) error { return fmt.Errorf("shard %d: %w", id, ErrShardNotFound) }

// LeadsQuorum always returns false.
func (None) LeadsQuorum(ShardID) bool { return false }

// RoundTrip always reports that the time is unknown.
func (None) RoundTrip(ShardID) time.Duration { return 0 }

// OverlapInterval always returns 0.
func (None) OverlapInterval(ShardID) time.Duration { return 0 }

// WatchUsage reports no watches.
func (None) WatchUsage(tenancy.TenantID) (watches, streams int) { return 0, 0 }
