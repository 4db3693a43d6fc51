package engine

import (
	"slices"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/flotillakv/flotilla/internal/network/roundtrip"
	"github.com/flotillakv/flotilla/shards"
)

const (
	// stampEvery is the minimum time between two measurements of the same follower.
	stampEvery = 250 * time.Millisecond
	// stampBase keeps a stamp away from 0, which means that a heartbeat has no stamp.
	stampBase = 1 << 62
	// roundTripMax limits a plausible measurement. A response to a previous process of this node can yield any value.
	roundTripMax = time.Minute
)

// roundTrips measures the network round trip from each shard's leader to its farthest follower. The result affects only how
// requests are batched, and never their safety.
//
// A follower copies the Hint and HintHigh fields of a heartbeat to its response, and dragonboat ignores HintHigh if Hint is 0.
// The leader therefore stamps some periodic heartbeats by writing its clock to HintHigh. The follower subtracts its own clock from
// the stamp when the heartbeat arrives, and adds it again when the response leaves. This removes the time that the heartbeat has
// waited for the follower's disk, so a slow disk is not mistaken for a slow network. A follower of an older version returns the
// stamp unchanged.
//
// A stamped heartbeat also reports the leader's result to the follower, in the otherwise unused LogIndex field.
type roundTrips struct {
	// started is the origin of this node's clock in stamps.
	started time.Time

	mu     sync.Mutex
	shards map[uint64]*distances
}

// distances holds the measurements of one shard.
type distances struct {
	farthest time.Duration
	// followers has the replicas to which this node has sent heartbeats as the leader, by replica ID.
	followers map[uint64]*distance
}

type distance struct {
	stamped time.Time
	floor   roundtrip.Floor
}

// RoundTrip returns the network round trip between a shard's leader and its farthest follower, or 0 if it is unknown.
func (g *Gate) RoundTrip(shard shards.ShardID) time.Duration {
	g.roundTrips.mu.Lock()
	defer g.roundTrips.mu.Unlock()
	if d := g.roundTrips.shards[uint64(shard)]; d != nil {
		return d.farthest
	}
	return 0
}

func (r *roundTrips) clock(now time.Time) uint64 { return uint64(now.Sub(r.started)) }

// of returns a shard's measurements. The caller holds mu.
func (r *roundTrips) of(shard uint64) *distances {
	if r.shards[shard] == nil {
		if r.shards == nil {
			r.shards = make(map[uint64]*distances)
		}
		r.shards[shard] = &distances{followers: make(map[uint64]*distance)}
	}
	return r.shards[shard]
}

// send is called for each outgoing message, and may change it.
func (r *roundTrips) send(m *raftpb.Message, now time.Time) {
	switch {
	case m.Hint != 0: // the message belongs to a ReadIndex round
	case m.Type == raftpb.HeartbeatResp && m.HintHigh != 0:
		m.HintHigh += r.clock(now)
	case m.Type == raftpb.Heartbeat:
		r.mu.Lock()
		defer r.mu.Unlock()
		d := r.of(m.ShardID)
		if d.followers[m.To] == nil {
			d.followers[m.To] = new(distance)
		}
		if follower := d.followers[m.To]; now.Sub(follower.stamped) >= stampEvery {
			follower.stamped = now
			m.HintHigh, m.LogIndex = stampBase+r.clock(now), uint64(d.farthest)
		}
	}
}

// receive handles the stamps in incoming messages, and returns the messages to deliver. It does not modify the caller's slice.
func (r *roundTrips) receive(messages []raftpb.Message, now time.Time) []raftpb.Message {
	cloned := false
	for i := range messages {
		switch m := &messages[i]; {
		case m.Hint != 0 || m.HintHigh == 0:
		case m.Type == raftpb.HeartbeatResp:
			r.measure(m.ShardID, m.From, time.Duration(stampBase+r.clock(now)-m.HintHigh), now)
		case m.Type == raftpb.Heartbeat:
			r.adopt(m.ShardID, time.Duration(min(m.LogIndex, uint64(roundTripMax))))
			if !cloned {
				messages, cloned = slices.Clone(messages), true
			}
			messages[i].HintHigh -= r.clock(now)
		}
	}
	return messages
}

// measure records a round trip to a follower, and forgets the followers that have left the shard.
func (r *roundTrips) measure(shard, replica uint64, roundTrip time.Duration, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	d := r.shards[shard]
	if d == nil || d.followers[replica] == nil || roundTrip < 0 || roundTrip > roundTripMax {
		return
	}
	d.followers[replica].floor.Observe(roundTrip, now)
	d.farthest = 0
	for id, follower := range d.followers {
		if d.farthest = max(d.farthest, follower.floor.Value(now)); now.Sub(follower.stamped) > roundTripMax {
			delete(d.followers, id)
		}
	}
}

// adopt records the result that a shard's leader has reported.
func (r *roundTrips) adopt(shard uint64, farthest time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.of(shard).farthest = farthest
}

// forget discards a shard's state.
func (r *roundTrips) forget(shard shards.ShardID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.shards, uint64(shard))
}
