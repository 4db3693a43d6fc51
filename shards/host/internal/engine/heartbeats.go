package engine

import (
	"slices"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/flotillakv/flotilla/shards"
)

// behindEntries is how many entries a replica may lack of what is committed and
// still be asked by every round of reads. Fewer are in memory, so that sending them
// anew costs little; and as many commit while messages wait to be sent.
const behindEntries = 64

// heartbeats keeps rounds of reads from asking replicas that are behind, again and
// again, for a sign of life.
//
// Each round (ReadIndex) is a heartbeat to every replica, and there are thousands a
// second. The engine answers the reply of a replica that is behind by reading all
// that this one lacks from disk, up to 64 MiB, and sending it: also if the same is
// on its way, and for each of the replies that came in together. So a node that comes
// back after a second, under load, can keep the engine of a leader busy with that for
// half a minute, in which none of its node's shards does anything else.
//
// No round needs such a replica: what is committed is on a quorum, and so a quorum
// has all of it. A heartbeat tells how much the replica is known to have of what is
// committed, so that one which is behind is recognized; the engine's own heartbeats,
// and a round now and then, still reach it.
//
// While the entries are on their way to it, the engine sees of its replies only that the replica is alive: where
// processors are scarce, reading the entries can take longer than the time between two heartbeats, for ever.
type heartbeats struct {
	interval time.Duration // between the rounds that ask a replica that is behind

	mu     sync.Mutex
	groups map[uint64]*beats // by shard
}

// beats is what is known of one shard, which this node's replica leads, or led.
type beats struct {
	committed uint64              // the highest index that a message named
	behind    map[uint64]*laggard // by replica
}

// laggard is a replica that is behind.
type laggard struct {
	sent time.Time // when it was sent its last heartbeat
	// responded is when the engine got a reply of it that it has not sent entries for yet, and rests until when it gets
	// no other one.
	responded, pausedUntil time.Time
}

const (
	// resendPause is after how long without an answer entries count as lost, and resendPauseMax where reading them
	// took long.
	resendPause    = time.Second
	resendPauseMax = 10 * time.Second
	// resendShare bounds the time that the engine spends with reading them for one replica: one part in so many.
	resendShare = 4
)

// passes reports whether a message goes to its replica, at this moment.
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

// receive is given what other replicas send, before the engine. It may change messages, but not those of the caller.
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
			l.pausedUntil = time.Time{}
		case now.Before(l.pausedUntil):
			if !changed {
				messages, changed = slices.Clone(messages), true
			}
			// It says that the replica has the first entry's predecessor, which changes nothing.
			messages[i] = raftpb.Message{Type: raftpb.ReplicateResp, From: m.From, To: m.To, ShardID: m.ShardID, Term: m.Term}
		default:
			l.responded = now
		}
	}
	return messages
}

// forget drops what is known of a shard.
func (b *heartbeats) forget(shard shards.ShardID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.groups, uint64(shard))
}
