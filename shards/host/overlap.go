package host

import (
	"time"

	"github.com/flotillakv/flotilla/internal/network/roundtrip"
	"github.com/flotillakv/flotilla/shards"
)

// overlapsPerRoundTrip is how many log entries, and how many ReadIndex rounds, start during one round trip on a slow network.
// On average, a call waits for half of the interval between them, which is 2% of the round trip to the farthest replica.
const overlapsPerRoundTrip = 24

// OverlapInterval returns how often a shard starts another log entry or ReadIndex round while earlier ones wait for a slow
// network. It returns 0 if the shard's replicas are close to each other, or if this node has none of them.
func (h *Host) OverlapInterval(id shards.ShardID) time.Duration {
	return roundtrip.Interval(h.RoundTrip(id), overlapsPerRoundTrip)
}

// RoundTrip returns the network round trip between a shard's leader and its farthest follower, or 0 if it is unknown.
func (h *Host) RoundTrip(id shards.ShardID) time.Duration { return h.engine.Gate.RoundTrip(id) }
