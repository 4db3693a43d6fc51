package engine

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/flotillakv/flotilla/shards"
)

// Raft timeouts, in ticks.
const (
	// ElectionTicks is the election timeout. dragonboat randomizes it between this value and twice this value.
	ElectionTicks = 25
	// HeartbeatTicks is 1, so that the heartbeats of all shards to one node are sent together.
	HeartbeatTicks = 1
)

// rivalTicks is how long a rival may still be collecting pre-votes from distant replicas after the local replica has granted one.
const rivalTicks = 2

// defaultDeploymentID is the deployment ID that dragonboat expects in a batch if none is configured.
const defaultDeploymentID = 1

// campaigns starts elections before the election timeout. dragonboat has no call for that, so campaigns sends the replica enough
// extra ticks to make it reach its timeout. The replica then runs an ordinary pre-vote, which succeeds only if a majority has
// also given up on the leader. Nothing here affects safety, because Raft tolerates fast clocks, and lost or repeated messages.
//
// Replicas usually lose their leader at the same moment, which causes two problems:
//
//   - A request that arrives just before the recipient's own ticks is ignored. It is therefore delivered again after them.
//   - All replicas would become candidates and split the vote. A replica therefore ignores the responses to its pre-vote
//     if it has seen a request from a better rival (see yieldsTo). After one election timeout, Raft's randomized timeouts
//     take over.
//
// On slow disks, a pre-vote lasts so long that ordinary elections overlap too, round after round. In any election, early or not,
// a replica therefore ignores a granted pre-vote if it comes from a better rival that is campaigning at the same time. Deferring
// to that rival cannot block the election: its response shows that it receives messages, so it can also receive votes. Two more
// rules keep an ordinary election from needing a second timeout:
//
//   - The replica may have ignored the better rival's request, because its own leader had not quite timed out. The rival does not
//     repeat the request, so it is delivered again when the replica starts to campaign.
//   - A rival that received the replica's grant before the replica's request has already counted that grant. If the replica's own
//     timeout follows within rivalTicks, it therefore defers to that rival, even to a worse one.
type campaigns struct {
	tick time.Duration
	// started is a time before the engine's first tick.
	started time.Time
	deliver raftio.MessageHandler

	// activeUntil is the time at which the last early election ends, in nanoseconds since s.started. After that time, ordinary
	// messages are admitted without locking mu.
	activeUntil atomic.Int64
	mu          sync.Mutex
	shards      map[uint64]*campaign
}

// campaign holds the election state of a shard's local replica.
type campaign struct {
	// rivals has the pre-vote requests that other replicas sent within the last election timeout, at most one per sender.
	rivals []preVote
	// until is when the early election ends. It is zero or in the past if there is none.
	until time.Time
	// former is the ID of the previous leader. That replica may be unable to receive votes, so the local replica does not defer
	// to it in an early election.
	former uint64
	// request is the replica's own pre-vote request, once it has been sent.
	request     *raftpb.Message
	requestedAt time.Time
}

type preVote struct {
	message  raftpb.Message
	received time.Time
	// responded is set once the local replica has responded to the request. grantedAt is the time of that response if it was a grant.
	responded bool
	grantedAt time.Time
	// ahead is set if the local replica sent its own request to this rival shortly after the grant.
	ahead bool
}

// Campaign begins an early election for a replica that has lost its leader. It takes the replica ID of that leader, or 0 if
// the ID is unknown. Each call of the returned function advances the replica's Raft clock past its election timeout.
// dragonboat does not campaign while entries remain to be applied, so the caller must keep calling the function until it
// returns false.
func (g *Gate) Campaign(shard shards.ShardID, replica, former uint64) (advance func() bool) {
	return g.campaigns.begin(uint64(shard), replica, former)
}

func (s *campaigns) timeout() time.Duration { return ElectionTicks * s.tick }

// of returns a shard's election state, after removing the pre-vote requests that are older than an election timeout. The caller
// holds mu.
func (s *campaigns) of(shard uint64, now time.Time) *campaign {
	c := s.shards[shard]
	if c == nil {
		c = new(campaign)
		s.shards[shard] = c
	}
	c.rivals = slices.DeleteFunc(c.rivals, func(r preVote) bool { return now.Sub(r.received) > s.timeout() })
	return c
}

func (s *campaigns) begin(shard, replica, former uint64) (advance func() bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	began := time.Now()
	c := s.of(shard, began)
	if began.Before(c.until) {
		return func() bool { return false }
	}
	c.until, c.former, c.request = began.Add(s.timeout()), former, nil
	s.activeUntil.Store(int64(c.until.Sub(s.started)))

	// The extra ticks are delivered while mu is held, and only until the replica has sent its pre-vote request. They therefore
	// reach the replica's queue before any response, and cannot make its election time out after it has become a candidate.
	return func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		now := time.Now()
		if c.request != nil || !now.Before(c.until) {
			return false
		}
		// dragonboat uses a tick's Hint field as the current time, in ticks, to expire the replica's pending requests. The value
		// set here stays in effect until the next real tick. It is an estimate that is never too low, because a low value would
		// make a new leader's first proposals expire. If it is too high, pending reads are only retried early.
		tick := raftpb.Message{Type: raftpb.LocalTick, ShardID: shard, From: replica, To: replica, Hint: uint64(now.Sub(s.started) / s.tick)}
		messages := slices.Repeat([]raftpb.Message{tick}, 2*ElectionTicks-1)
		for i := range c.rivals {
			messages = append(messages, c.rivals[i].message)
		}
		s.inject(messages...)
		return true
	}
}

// inject delivers messages to the local replicas.
func (s *campaigns) inject(messages ...raftpb.Message) {
	s.deliver(raftpb.MessageBatch{DeploymentId: defaultDeploymentID, BinVer: raftio.TransportBinVersion, Requests: messages})
}

// sent is called for each outgoing message, in the order in which its recipient will receive it. It records the replica's own
// pre-vote request and its responses to rivals, and ends the early election when the replica requests real votes.
func (s *campaigns) sent(m *raftpb.Message, now time.Time) {
	if m.Type != raftpb.RequestPreVote && m.Type != raftpb.RequestPreVoteResp && m.Type != raftpb.RequestVote {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.of(m.ShardID, now)
	switch m.Type { //nolint:exhaustive // other messages have returned above
	case raftpb.RequestVote:
		c.until = time.Time{}
	case raftpb.RequestPreVoteResp:
		if r := c.rival(m.To); r != nil {
			if r.responded = true; !m.Reject {
				r.grantedAt = now
			}
		}
	case raftpb.RequestPreVote:
		c.request, c.requestedAt = new(*m), now
		r := c.rival(m.To)
		if r == nil || now.Before(c.until) { // an early election has its own rules
			return
		}
		// If a third replica still waits for a response, the rival may be deferring to that one, and nobody would campaign.
		stuck := slices.ContainsFunc(c.rivals, func(other preVote) bool { return !other.responded })
		r.ahead = !stuck && r.message.Term == m.Term && now.Sub(r.grantedAt) < rivalTicks*s.tick
		if !r.responded && c.yieldsTo(&r.message) {
			r.received = now
			s.inject(r.message)
		}
	}
}

// rival returns the recent pre-vote request of a replica, or nil.
func (c *campaign) rival(replica uint64) *preVote {
	if i := slices.IndexFunc(c.rivals, func(r preVote) bool { return r.message.From == replica }); i >= 0 {
		return &c.rivals[i]
	}
	return nil
}

// admits observes an incoming message, and reports whether to deliver it.
func (s *campaigns) admits(m *raftpb.Message, now time.Time) bool {
	if m.Type != raftpb.RequestPreVote && m.Type != raftpb.RequestPreVoteResp && int64(now.Sub(s.started)) >= s.activeUntil.Load() {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.of(m.ShardID, now)
	switch m.Type { //nolint:exhaustive // other messages say nothing about an election
	case raftpb.RequestPreVote:
		c.rivals = append(slices.DeleteFunc(c.rivals, func(r preVote) bool { return r.message.From == m.From }), preVote{message: *m, received: now})
	case raftpb.RequestPreVoteResp:
		early, concurrentSince := now.Before(c.until), c.requestedAt.Add(-s.timeout()/2)
		return !slices.ContainsFunc(c.rivals, func(r preVote) bool {
			from := r.message.From
			grants := from == m.From && !m.Reject
			return grants && r.ahead || c.yieldsTo(&r.message) && (early && from != c.former || grants && r.received.After(concurrentSince))
		})
	case raftpb.Heartbeat, raftpb.Replicate, raftpb.RequestVote, raftpb.TimeoutNow:
		c.until = time.Time{} // there is a leader, or there is about to be one
	}
	return true
}

// yieldsTo reports whether a rival is a better candidate than the local replica. It compares the logs described in their pre-vote
// requests, as Raft does. Ties are broken differently for each shard, which spreads the new leaders across the nodes.
func (c *campaign) yieldsTo(rival *raftpb.Message) bool {
	own := c.request
	return own != nil && rival.Term == own.Term && cmp.Or(
		cmp.Compare(rival.LogTerm, own.LogTerm), cmp.Compare(rival.LogIndex, own.LogIndex), cmp.Compare(rival.From^rival.ShardID, own.From^rival.ShardID),
	) > 0
}

// forget discards a shard's state.
func (s *campaigns) forget(shard shards.ShardID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.shards, uint64(shard))
}
