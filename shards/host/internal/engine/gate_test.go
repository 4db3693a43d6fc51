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
