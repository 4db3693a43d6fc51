package engine

import (
	"testing"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"
)

// newCampaigns returns a tracker of election campaigns, and a slice that collects the messages that the tracker passes to Raft. A
// tick lasts an hour, so that no campaign times out during a test.
func newCampaigns() (*campaigns, *[]raftpb.Message) {
	delivered := new([]raftpb.Message)
	return &campaigns{
		tick: time.Hour, started: time.Now(), shards: map[uint64]*campaign{},
		deliver: func(batch raftpb.MessageBatch) { *delivered = append(*delivered, batch.Requests...) },
	}, delivered
}

func preVoteFrom(replica, lastIndex uint64) *raftpb.Message {
	return &raftpb.Message{Type: raftpb.RequestPreVote, ShardID: 8, From: replica, Term: 5, LogTerm: 4, LogIndex: lastIndex}
}

func TestStartingACampaignRedeliversEarlierPreVoteRequests(t *testing.T) {
	s, delivered := newCampaigns()
	require.True(t, s.admits(preVoteFrom(3, 10), time.Now()))
	advance := s.begin(8, 2, 1)
	require.True(t, advance())
	require.Equal(t, raftpb.LocalTick, (*delivered)[0].Type)
	require.Equal(t, *preVoteFrom(3, 10), (*delivered)[2*ElectionTicks-1])

	s.sent(preVoteFrom(2, 10), time.Now())
	require.False(t, advance())
	require.Len(t, *delivered, 2*ElectionTicks)
}

func TestHeartbeatEndsACampaign(t *testing.T) {
	s, delivered := newCampaigns()
	advance := s.begin(8, 2, 1)
	s.admits(&raftpb.Message{Type: raftpb.Heartbeat, ShardID: 8, From: 1}, time.Now())
	require.False(t, advance())
	require.Empty(t, *delivered)
}

func TestCandidateIgnoresAPreVoteGrantedByAHigherPriorityCandidate(t *testing.T) {
	for name, c := range map[string]struct {
		rival            *raftpb.Message
		earlier          time.Duration
		from             uint64
		rejects, ignored bool
	}{
		"better rival":         {rival: preVoteFrom(2, 11), from: 2, ignored: true},
		"worse rival":          {rival: preVoteFrom(2, 9), from: 2},
		"another replica":      {rival: preVoteFrom(2, 11), from: 4},
		"rejection":            {rival: preVoteFrom(2, 11), from: 2, rejects: true},
		"its earlier campaign": {rival: preVoteFrom(2, 11), from: 2, earlier: 15 * time.Hour},
	} {
		s, _ := newCampaigns()
		s.admits(c.rival, time.Now().Add(-c.earlier))
		s.sent(preVoteFrom(3, 10), time.Now())
		response := &raftpb.Message{Type: raftpb.RequestPreVoteResp, ShardID: 8, From: c.from, Reject: c.rejects}
		require.Equal(t, !c.ignored, s.admits(response, time.Now()), name)
	}
}

func TestCandidateYieldsOnlyToAHigherPriorityCandidate(t *testing.T) {
	for name, c := range map[string]struct {
		rival  *raftpb.Message
		yields bool
	}{
		"longer log":     {preVoteFrom(2, 11), true},
		"shorter log":    {preVoteFrom(4, 9), false},
		"wins the tie":   {preVoteFrom(4, 10), true},
		"loses the tie":  {preVoteFrom(2, 10), false},
		"the old leader": {preVoteFrom(1, 11), false},
	} {
		s, _ := newCampaigns()
		s.begin(8, 3, 1)
		s.sent(preVoteFrom(3, 10), time.Now())
		s.admits(c.rival, time.Now())
		response := &raftpb.Message{Type: raftpb.RequestPreVoteResp, ShardID: 8, From: 5}
		require.Equal(t, !c.yields, s.admits(response, time.Now()), name)
		require.True(t, s.admits(response, time.Now().Add(s.timeout())), "%s, after an election timeout", name)
	}
}

// sendTo records that the local replica (ID 3) sends replica 2 either a pre-vote request or a pre-vote response.
func sendTo(s *campaigns, kind raftpb.MessageType, reject bool, at time.Time) {
	m := preVoteFrom(3, 10)
	m.Type, m.To, m.Reject = kind, 2, reject
	s.sent(m, at)
}

func TestUnansweredPreVoteRequestFromAHigherPriorityCandidateIsRedelivered(t *testing.T) {
	for name, c := range map[string]struct {
		rival            *raftpb.Message
		responded, again bool
	}{
		"better rival":     {rival: preVoteFrom(2, 11), again: true},
		"worse rival":      {rival: preVoteFrom(2, 9)},
		"already answered": {rival: preVoteFrom(2, 11), responded: true},
	} {
		s, delivered := newCampaigns()
		received := time.Now()
		s.admits(c.rival, received)
		if c.responded {
			sendTo(s, raftpb.RequestPreVoteResp, false, received)
		}
		timedOut := received.Add(s.timeout() * 3 / 4)
		sendTo(s, raftpb.RequestPreVote, false, timedOut)
		var want []raftpb.Message
		if c.again {
			want = append(want, *c.rival)
		}
		require.Equal(t, want, *delivered, name)
		// The rival is another candidate. If its pre-vote request was redelivered, the local replica lets the rival win, and therefore
		// ignores the rival's pre-vote. Otherwise, that pre-vote counts.
		grant := &raftpb.Message{Type: raftpb.RequestPreVoteResp, ShardID: 8, From: 2}
		require.Equal(t, !c.again, s.admits(grant, timedOut), name)
	}
}

func TestReplicaDefersToACandidateAfterGrantingItAPreVote(t *testing.T) {
	for name, c := range map[string]struct {
		// ticks is the number of Raft ticks from when the replica responds to another candidate until it sends its own pre-vote request.
		ticks                   int
		rejected, third, defers bool
	}{
		"just granted":     {ticks: 1, defers: true},
		"granted long ago": {ticks: rivalTicks},
		"rejected":         {ticks: 1, rejected: true},
		"another is stuck": {ticks: 1, third: true},
	} {
		s, _ := newCampaigns()
		now := time.Now()
		if c.third {
			s.admits(preVoteFrom(1, 10), now)
		}
		s.admits(preVoteFrom(2, 10), now) // replica 2 is the worse candidate, because it loses the tie-break
		sendTo(s, raftpb.RequestPreVoteResp, c.rejected, now)
		now = now.Add(time.Duration(c.ticks) * s.tick)
		sendTo(s, raftpb.RequestPreVote, false, now)
		grant := &raftpb.Message{Type: raftpb.RequestPreVoteResp, ShardID: 8, From: 2}
		require.Equal(t, !c.defers, s.admits(grant, now), name)
	}
}
