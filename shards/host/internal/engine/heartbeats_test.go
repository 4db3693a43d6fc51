package engine

import (
	"testing"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"
)

func TestReadIndexRoundsSkipLaggingReplicas(t *testing.T) {
	t.Parallel()
	const shard, other, interval = 2, 3, 60 * time.Millisecond
	began := time.Unix(1000, 0)
	b := heartbeats{interval: interval}
	// beat returns a heartbeat message. The "to" argument is the receiving replica, and "has" is the index that its log is known to
	// reach. If "round" is not zero, the heartbeat belongs to a ReadIndex request.
	beat := func(to, has, round uint64) *raftpb.Message {
		return &raftpb.Message{Type: raftpb.Heartbeat, ShardID: shard, To: to, Commit: has, Hint: round}
	}
	for _, step := range []struct {
		name    string
		after   time.Duration
		message *raftpb.Message
		passes  bool
	}{
		{"entries show what is committed", 0, &raftpb.Message{Type: raftpb.Replicate, ShardID: shard, To: 2, Commit: 1000}, true},
		{"an up-to-date replica gets the heartbeat", 0, beat(2, 1000, 1), true},
		{"an up-to-date replica gets the next heartbeat too", 0, beat(2, 1000, 2), true},
		{"a nearly up-to-date replica gets the heartbeat", 0, beat(2, 1000-behindEntries, 3), true},
		{"a nearly up-to-date replica gets the next heartbeat too", 0, beat(2, 1000-behindEntries, 4), true},
		{"a lagging replica gets the first heartbeat", 0, beat(3, 0, 1), true},
		{"a lagging replica is skipped within the interval", interval - 1, beat(3, 0, 2), false},
		{"a lagging replica gets a heartbeat after the interval", interval, beat(3, 0, 3), true},
		{"the interval restarts", interval + 1, beat(3, 0, 4), false},
		{"the engine's own heartbeats pass", interval + 2, beat(3, 0, 0), true},
		{"the engine's own heartbeats restart the interval", 2*interval + 1, beat(3, 0, 5), false},
		{"a replica that has caught up gets the heartbeat", 2*interval + 1, beat(3, 1000, 6), true},
		{"a replica that has caught up gets the next heartbeat too", 2*interval + 1, beat(3, 1000, 7), true},
		{"a heartbeat shows what is committed too", 2*interval + 1, beat(2, 2000, 8), true},
		{"a replica that lags again gets one heartbeat", 2*interval + 1, beat(3, 1000, 8), true},
		{"a replica that lags again is then skipped", 2*interval + 1, beat(3, 1000, 9), false},
		{"other messages pass", 0, &raftpb.Message{Type: raftpb.RequestVote, ShardID: shard, To: 3}, true},
		{"another shard is not affected", 0, &raftpb.Message{Type: raftpb.Heartbeat, ShardID: other, To: 3, Commit: 5, Hint: 1}, true},
		{"another shard's next heartbeat is not affected", 0, &raftpb.Message{Type: raftpb.Heartbeat, ShardID: other, To: 3, Commit: 5, Hint: 2}, true},
	} {
		require.Equal(t, step.passes, b.passes(step.message, began.Add(step.after)), step.name)
	}
	b.forget(shard)
	require.True(t, b.passes(beat(3, 0, 9), began), "forget clears the state of the shard")
	require.Len(t, b.groups, 2)
	b.forget(shard)
	b.forget(other)
	require.Empty(t, b.groups)
}

func TestHeartbeatResponsesFromALaggingReplicaAreHandledOneAtATime(t *testing.T) {
	t.Parallel()
	const shard = 2
	began := time.Unix(1000, 0)
	b := heartbeats{interval: time.Millisecond}
	send := func(m raftpb.Message, at time.Duration) { m.ShardID = shard; b.passes(&m, began.Add(at)) }
	all := raftpb.Message{Type: raftpb.Replicate, To: 3, Entries: make([]raftpb.Entry, behindEntries+1)}
	send(raftpb.Message{Type: raftpb.Heartbeat, To: 2, Commit: 1000}, 0)
	send(raftpb.Message{Type: raftpb.Heartbeat, To: 3}, 0)

	reply := raftpb.Message{Type: raftpb.HeartbeatResp, From: 3, To: 1, ShardID: shard, Term: 7, Hint: 9}
	alive := raftpb.Message{Type: raftpb.ReplicateResp, From: 3, To: 1, ShardID: shard, Term: 7}
	receive := func(m raftpb.Message, at time.Duration) raftpb.Message {
		given := []raftpb.Message{m}
		taken := b.receive(given, began.Add(at))
		require.Equal(t, m, given[0], "the caller's slice must not be modified")
		return taken[0]
	}
	require.Equal(t, reply, receive(reply, 0))
	require.Equal(t, alive, receive(reply, 0), "the leader has not handled the first response yet")
	receive(raftpb.Message{Type: raftpb.ReplicateResp, From: 3, To: 1, ShardID: shard, Reject: true}, 0)
	require.Equal(t, alive, receive(reply, 0), "a rejection does not end a burst")
	send(raftpb.Message{Type: raftpb.Heartbeat, To: 3}, 0)
	require.Equal(t, reply, receive(reply, 0), "the leader is running, and has sent no entries")
	send(all, time.Millisecond)
	require.Equal(t, alive, receive(reply, 2*time.Millisecond), "the entries are still in flight")
	require.Equal(t, alive, receive(reply, resendPause))
	require.Equal(t, reply, receive(reply, resendPause+time.Millisecond), "after the pause, the entries are considered lost")

	send(all, 2*resendPause) // the entries are sent a second after the response, as if reading them had been slow
	slow := 2*resendPause + resendShare*(resendPause-time.Millisecond)
	require.Equal(t, alive, receive(reply, slow-time.Millisecond))
	require.Equal(t, reply, receive(reply, slow))
	send(all, 100*resendPause)
	require.Equal(t, reply, receive(reply, 100*resendPause+resendPauseMax), "the pause is capped at resendPauseMax")

	send(all, 200*resendPause)
	answer := raftpb.Message{Type: raftpb.ReplicateResp, From: 3, To: 1, ShardID: shard, LogIndex: 500}
	require.Equal(t, answer, receive(answer, 200*resendPause))
	require.Equal(t, reply, receive(reply, 200*resendPause), "the replica has acknowledged the entries")

	other := raftpb.Message{Type: raftpb.HeartbeatResp, From: 2, To: 1, ShardID: shard}
	require.Equal(t, other, receive(other, 200*resendPause), "replies from an up-to-date replica are unchanged")
}
