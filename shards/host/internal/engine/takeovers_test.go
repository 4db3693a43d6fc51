package engine

import (
	"testing"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"
)

// A leadership transfer request (TimeoutNow) is passed to Raft again when later messages arrive. These redeliveries stop before the
// earliest time at which the old leader could abandon the transfer.
func TestLeadershipTransferRequestsAreRedelivered(t *testing.T) {
	t.Parallel()
	s, began := takeovers{lasts: 20 * time.Millisecond}, time.Now()
	other := raftpb.MessageBatch{Requests: []raftpb.Message{{Type: raftpb.Heartbeat, ShardID: 1}}}
	takeover := raftpb.Message{Type: raftpb.TimeoutNow, ShardID: 2, Term: 7}
	both := raftpb.MessageBatch{SourceAddress: "a", Requests: append(other.Requests[:1:1], takeover)}
	again := raftpb.MessageBatch{SourceAddress: "a", Requests: []raftpb.Message{takeover}}
	for _, step := range []struct {
		after time.Duration
		comes raftpb.MessageBatch
		want  []raftpb.MessageBatch
	}{
		{0, other, nil},
		{time.Millisecond, both, nil},
		{2 * time.Millisecond, other, nil},
		{6 * time.Millisecond, other, []raftpb.MessageBatch{again}},
		{7 * time.Millisecond, other, nil},
		{12 * time.Millisecond, other, []raftpb.MessageBatch{again}},
		{22 * time.Millisecond, other, nil},
	} {
		require.Equal(t, step.want, s.receive(&step.comes, began.Add(step.after)), step.after)
	}
	require.False(t, s.some.Load())
}
