package engine

import (
	"slices"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/flotillakv/flotilla/shards"
)

// nonVotingBeats keeps heartbeats flowing to non-voting replicas while reads are pending.
//
// While a ReadIndex request is pending, every heartbeat carries that request's context, and dragonboat sends such heartbeats only
// to voters. On a slow network, a moderate rate of reads keeps a request pending at all times. A new replica would then never
// catch up, because the leader waits for a response to a heartbeat before it resends entries or sends a snapshot.
//
// If a leader has received only responses with a context for too long, nonVotingBeats therefore gives it a ReadIndex request
// whose context is zero. dragonboat reacts with ordinary heartbeats to all replicas. This cannot affect a read: the responses to
// those heartbeats confirm no request, and no read has that context. The request leaves dragonboat's queue when a later one is
// confirmed.
type nonVotingBeats struct {
	gapMax time.Duration // how long a leader may send no ordinary heartbeat

	mu sync.Mutex
	// pendingSince has, for each shard, the time since which all responses have had a context.
	pendingSince map[uint64]time.Time
}

// receive returns the incoming messages, followed by the requests that are due. It does not modify the caller's slice.
func (n *nonVotingBeats) receive(messages []raftpb.Message, now time.Time) []raftpb.Message {
	n.mu.Lock()
	defer n.mu.Unlock()
	for i := range messages {
		m := &messages[i]
		if m.Type != raftpb.HeartbeatResp {
			continue
		}
		switch since, pending := n.pendingSince[m.ShardID]; {
		case m.Hint == 0:
			delete(n.pendingSince, m.ShardID)
		case !pending:
			n.pendingSince[m.ShardID] = now
		case now.Sub(since) >= n.gapMax:
			n.pendingSince[m.ShardID] = now
			// The request has no sender, like a local one. dragonboat would record the batch's source as the sender's address.
			messages = append(slices.Clip(messages), raftpb.Message{Type: raftpb.ReadIndex, ShardID: m.ShardID, To: m.To})
		}
	}
	return messages
}

// forget discards a shard's state.
func (n *nonVotingBeats) forget(shard shards.ShardID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.pendingSince, uint64(shard))
}
