package engine

import (
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/flotillakv/flotilla/shards"
)

// MessageKind identifies the Raft messages that the host reacts to.
type MessageKind int

// The kinds of messages.
const (
	OtherMessage MessageKind = iota
	Heartbeat
	HeartbeatResponse
	// Replicate carries log entries from the leader.
	Replicate
	// PreVote asks whether the sender could win an election.
	PreVote
	// PreVoteResponse can make the recipient a candidate.
	PreVoteResponse
	// Vote asks the recipient to vote for the sender.
	Vote
	// TakeOver asks the recipient to become leader. The Raft paper calls it TimeoutNow.
	TakeOver
	// Acknowledgment reports that a follower has stored log entries.
	Acknowledgment
)

// Message describes an incoming Raft message.
type Message struct {
	Kind  MessageKind
	Shard shards.ShardID
	// From and To are replica IDs.
	From, To uint64
	Term     uint64
	// Commit is a commit index. In a heartbeat, it never exceeds the last entry that the recipient has acknowledged.
	Commit uint64
	// CandidateIndex is the index of the sender's last entry, in a PreVote or Vote.
	CandidateIndex uint64
	// LastCommand is the index of the message's last entry for the state machine, or 0.
	LastCommand uint64
	// EntryBytes is the size of the message's log entries.
	EntryBytes int
	// Stored is the index of the last entry that an Acknowledgment covers.
	Stored uint64
}

func describe(m *raftpb.Message) Message {
	d := Message{Shard: shards.ShardID(m.ShardID), From: m.From, To: m.To, Term: m.Term, Commit: m.Commit}
	switch m.Type {
	case raftpb.Heartbeat:
		d.Kind = Heartbeat
	case raftpb.HeartbeatResp:
		d.Kind = HeartbeatResponse
	case raftpb.RequestPreVote:
		d.Kind, d.CandidateIndex = PreVote, m.LogIndex
	case raftpb.RequestVote:
		d.Kind, d.CandidateIndex = Vote, m.LogIndex
	case raftpb.RequestPreVoteResp:
		d.Kind = PreVoteResponse
	case raftpb.TimeoutNow:
		d.Kind = TakeOver
	case raftpb.ReplicateResp:
		if !m.Reject {
			d.Kind, d.Stored = Acknowledgment, m.LogIndex
		}
	case raftpb.Replicate:
		d.Kind = Replicate
		for i := range m.Entries {
			d.EntryBytes += len(m.Entries[i].Cmd)
		}
		for i := len(m.Entries) - 1; i >= 0 && d.LastCommand == 0; i-- {
			if e := &m.Entries[i]; len(e.Cmd) > 0 && !e.IsConfigChange() {
				d.LastCommand = e.Index
			}
		}
	default:
	}
	return d
}
