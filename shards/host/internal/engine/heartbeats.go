package engine

import (
	"slices"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/flotillakv/flotilla/shards"
)

// behindEntries is how far a replica can lag behind the commit index and still take part in every ReadIndex round. Such a small
// lag is normal, because that many entries can commit while a message is queued. The entries are also still in memory, and
// therefore cheap to resend.
const behindEntries = 64

// heartbeats throttles the heartbeats that ReadIndex rounds send to lagging replicas.
//
// Each round sends a heartbeat to every replica, and there can be thousands of rounds per second. For each response from a
// lagging replica, dragonboat reads up to 64 MiB of missing entries from disk and sends them, even if they are already in flight.
// Without throttling, a node that was down for a second under load could block all shards on the leader's node for half a minute.
//
// A round can complete without a lagging replica, because the replicas that have all committed entries form a quorum. Most of the
// rounds' heartbeats to a lagging replica are therefore dropped. Periodic heartbeats and occasional rounds still reach it. The
// commit index in a heartbeat shows whether its recipient lags, because dragonboat caps that index at the last entry that the
// recipient has acknowledged.
//
// While entries are on their way to a lagging replica, its heartbeat responses are also masked: they are replaced by a message
// that only shows dragonboat that the replica is alive. Otherwise, on a node with few CPUs, reading the entries could take longer
// than the heartbeat interval, and the leader would never stop rereading them.
//
// A slow replica responds to many heartbeats at once, before dragonboat has sent anything. Only the first of those responses is
// passed on.
type heartbeats struct {
	interval time.Duration // the minimum time between two ReadIndex heartbeats to a lagging replica

	mu     sync.Mutex
	groups map[uint64]*beats // the throttling state of each shard, by shard ID
}

// beats holds the heartbeat throttling state of a shard that this node leads or has led.
type beats struct {
	committed uint64              // the highest commit index that the leader has sent
	behind    map[uint64]*laggard // the lagging replicas, by replica ID
}

// laggard holds the heartbeat throttling state for one replica that lags behind its leader.
type laggard struct {
	sent time.Time // time of the last heartbeat
	// responded is the time of the last heartbeat response that was passed to dragonboat. It is reset when dragonboat sends the
	// missing entries. After that, further heartbeat responses are masked (see heartbeats) until the time in pausedUntil.
	responded, pausedUntil time.Time
	// pending is set while dragonboat may not have handled that response yet. It is cleared when dragonboat sends the replica a
	// heartbeat or entries, or when the replica acknowledges entries.
	pending bool
}

const (
	// resendPause is how long the leader waits for entries to be acknowledged before it may send them again. If reading the
	// entries from disk was slow, the wait is extended, up to resendPauseMax.
	resendPause    = time.Second
	resendPauseMax = 10 * time.Second
	// The wait before a resend is at least resendShare times as long as reading the entries took. This limits the share of time
	// that the leader spends on reading entries for one replica.
	resendShare = 4
)

// passes reports whether an outgoing message should be sent.
func (b *heartbeats) passes(m *raftpb.Message, now time.Time) bool {
	if m.Type != raftpb.Heartbeat && m.Type != raftpb.Replicate {
		return true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	g := b.groups[m.ShardID]
	if g == nil {
		if b.groups == nil {
			b.groups = make(map[uint64]*beats)
		}
		g = &beats{behind: make(map[uint64]*laggard)}
		b.groups[m.ShardID] = g
	}
	g.committed = max(g.committed, m.Commit)
	l := g.behind[m.To]
	if l != nil {
		l.pending = false
	}
	if m.Type == raftpb.Replicate {
		if l != nil && len(m.Entries) > behindEntries {
			pause := resendPause
			if !l.responded.IsZero() {
				pause = min(max(pause, resendShare*now.Sub(l.responded)), resendPauseMax)
				l.responded = time.Time{}
			}
			l.pausedUntil = now.Add(pause)
		}
		return true
	}
	if m.Commit+behindEntries >= g.committed {
		delete(g.behind, m.To)
		return true
	}
	if l == nil {
		l = new(laggard)
		g.behind[m.To] = l
	}
	ofRound := m.Hint != 0 || m.HintHigh != 0
	if ofRound && now.Sub(l.sent) < b.interval {
		return false
	}
	l.sent = now
	return true
}

// receive replaces the heartbeat responses of lagging replicas that have entries in flight, so that dragonboat does not send
// those entries again. It does not modify the caller's slice.
func (b *heartbeats) receive(messages []raftpb.Message, now time.Time) []raftpb.Message {
	b.mu.Lock()
	defer b.mu.Unlock()
	changed := false
	for i := range messages {
		m := &messages[i]
		if m.Type != raftpb.HeartbeatResp && m.Type != raftpb.ReplicateResp {
			continue
		}
		g := b.groups[m.ShardID]
		if g == nil || g.behind[m.From] == nil {
			continue
		}
		l := g.behind[m.From]
		switch {
		case m.Type == raftpb.ReplicateResp:
			l.pausedUntil, l.pending = time.Time{}, l.pending && m.Reject
		case l.pending || now.Before(l.pausedUntil):
			if !changed {
				messages, changed = slices.Clone(messages), true
			}
			// Substitute an acknowledgment of index 0. It shows dragonboat that the replica is alive, and has no other effect.
			messages[i] = raftpb.Message{Type: raftpb.ReplicateResp, From: m.From, To: m.To, ShardID: m.ShardID, Term: m.Term}
		default:
			l.responded, l.pending = now, true
		}
	}
	return messages
}

// forget discards a shard's state.
func (b *heartbeats) forget(shard shards.ShardID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.groups, uint64(shard))
}
