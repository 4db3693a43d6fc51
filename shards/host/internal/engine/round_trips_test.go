package engine

import (
	"testing"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"
)

func TestRoundTripTimeExcludesTheFollowersDiskLatency(t *testing.T) {
	t.Parallel()
	const shard, diskTime = 2, 400 * time.Millisecond
	now := time.Unix(1000, 0)
	leader := &Gate{roundTrips: roundTrips{started: now}}
	follower := &Gate{roundTrips: roundTrips{started: now.Add(-time.Hour)}}
	beat := func(to uint64, roundTrip time.Duration) {
		heartbeat := raftpb.Message{Type: raftpb.Heartbeat, ShardID: shard, From: 1, To: to}
		leader.roundTrips.send(&heartbeat, now)
		now = now.Add(roundTrip / 2)
		heartbeat = follower.roundTrips.receive([]raftpb.Message{heartbeat}, now)[0]
		now = now.Add(diskTime)
		response := raftpb.Message{Type: raftpb.HeartbeatResp, ShardID: shard, From: to, To: 1, HintHigh: heartbeat.HintHigh}
		follower.roundTrips.send(&response, now)
		now = now.Add(roundTrip / 2)
		require.Zero(t, leader.roundTrips.receive([]raftpb.Message{response}, now)[0].Hint, "a timestamp must not be mistaken for a ReadIndex confirmation")
	}

	beat(2, time.Millisecond)
	require.Equal(t, time.Millisecond, leader.RoundTrip(shard))
	beat(3, 60*time.Millisecond)
	beat(3, 90*time.Millisecond)
	require.Equal(t, 60*time.Millisecond, leader.RoundTrip(shard), "the shortest round trip to the farthest follower")
	require.Equal(t, 60*time.Millisecond, follower.RoundTrip(shard))

	now = now.Add(time.Minute)
	beat(2, time.Millisecond)
	require.Equal(t, time.Millisecond, leader.RoundTrip(shard), "the far follower has left")
}

func TestReadIndexHeartbeatsCarryNoTimestamp(t *testing.T) {
	t.Parallel()
	now := time.Unix(1000, 0)
	r := roundTrips{started: now.Add(-time.Hour)}
	for _, kind := range []raftpb.MessageType{raftpb.Heartbeat, raftpb.HeartbeatResp} {
		original := raftpb.Message{Type: kind, ShardID: 2, From: 1, To: 2, Hint: 7, HintHigh: 8}
		m := original
		r.send(&m, now)
		require.Equal(t, original, m)
		require.Equal(t, original, r.receive([]raftpb.Message{m}, now)[0])
	}
}
