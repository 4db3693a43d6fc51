package engine

import (
	"slices"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards"
)

func TestMessageFilterCopiesABatchOnlyWhenItDropsMessages(t *testing.T) {
	g := &Gate{hooks: Hooks{Rejects: func(m Message) bool { return m.Shard == 2 }}}
	g.Isolate([]shards.ShardID{4})
	messages := []raftpb.Message{{ShardID: 1}, {ShardID: 2}, {ShardID: 3}, {ShardID: 4}, {ShardID: 5}}
	original := slices.Clone(messages)

	kept := g.admit(messages, time.Now())
	require.Equal(t, []raftpb.Message{{ShardID: 1}, {ShardID: 3}, {ShardID: 5}}, kept)
	require.Equal(t, kept[1:], g.admit(messages[1:], time.Now()))
	require.Equal(t, original, messages)
	require.Zero(t, testing.AllocsPerRun(10, func() { g.admit(kept, time.Now()) }))
}

func TestOnlyMembershipChangeProposalsAreForwarded(t *testing.T) {
	g := &Gate{hooks: Hooks{Rejects: func(Message) bool { return false }}}
	messages := []raftpb.Message{
		{Type: raftpb.Propose, Entries: []raftpb.Entry{{Type: raftpb.EncodedEntry}}},
		{Type: raftpb.Propose, Entries: []raftpb.Entry{{Type: raftpb.ConfigChangeEntry}}},
	}
	require.Equal(t, messages[1:], g.admit(messages, time.Now()))
	require.False(t, g.sends(&messages[0]))
}

func TestVoteRequestsOfOutdatedCandidatesAreDropped(t *testing.T) {
	g := &Gate{}
	g.RequireLogs(map[shards.ShardID]shards.LogPosition{1: {Term: 5, Index: 100}})
	for _, kind := range []raftpb.MessageType{raftpb.RequestPreVote, raftpb.RequestVote} {
		outdated := []raftpb.Message{
			{Type: kind, ShardID: 1, LogTerm: 5, LogIndex: 99},
			{Type: kind, ShardID: 1, LogTerm: 4, LogIndex: 200},
		}
		require.Empty(t, g.admit(outdated, time.Now()))
		for i := range outdated {
			require.False(t, g.sends(&outdated[i]))
		}
		require.False(t, g.isFromOutdatedCandidate(&raftpb.Message{Type: kind, ShardID: 1, LogTerm: 5, LogIndex: 100}))
		require.False(t, g.isFromOutdatedCandidate(&raftpb.Message{Type: kind, ShardID: 1, LogTerm: 6, LogIndex: 50}))
		require.False(t, g.isFromOutdatedCandidate(&raftpb.Message{Type: kind, ShardID: 2, LogTerm: 1, LogIndex: 1}))
	}
	require.False(t, g.isFromOutdatedCandidate(&raftpb.Message{Type: raftpb.Replicate, ShardID: 1, LogTerm: 5, LogIndex: 10}))
}
