package host

import (
	"context"
	"sync/atomic"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/flotillakv/flotilla/shards/host/internal/engine"
)

// A StandIn is the transport of a node whose others are lost for good. At first it reaches
// nobody. Once it speaks, it answers for every member of a group that is elsewhere: each
// gives its vote to the replica here, and acknowledges what that one sends.
//
// A group without a quorum cannot remove those that it has lost, as that takes a quorum. With
// the stand-in the replica here leads, commits all that its log has, and removes the others as
// any leader does. That keeps more than the engine's own tool, which puts an exported snapshot
// in the place of the log: what the replica had acknowledged, and not heard to be committed, would
// be lost. And the log is at each moment one that a whole group could have written, so the node may
// be killed while it happens.
//
// It is sound only if none of the others ever comes back as a member: they have made, or may yet
// make, other decisions.
type StandIn struct{ speaks atomic.Bool }

var _ config.TransportFactory = (*StandIn)(nil)

// Speak has it answer from now on.
func (s *StandIn) Speak() { s.speaks.Store(true) }

// Create implements config.TransportFactory.
func (s *StandIn) Create(_ config.NodeHostConfig, messages raftio.MessageHandler, _ raftio.ChunkHandler) raftio.ITransport {
	return &standInTransport{standIn: s, messages: messages}
}

// Validate implements config.TransportFactory.
func (*StandIn) Validate(string) bool { return true }

type standInTransport struct {
	engine.NoPeers
	standIn  *StandIn
	messages raftio.MessageHandler
}

// Name implements raftio.ITransport.
func (*standInTransport) Name() string { return "stand-in" }

// GetConnection implements raftio.ITransport.
func (t *standInTransport) GetConnection(_ context.Context, node string) (raftio.IConnection, error) {
	return &standInConn{t, node}, nil
}

type standInConn struct {
	*standInTransport
	node string
}

// Close implements raftio.IConnection.
func (*standInConn) Close() {}

// SendMessageBatch implements raftio.IConnection.
func (c *standInConn) SendMessageBatch(batch raftpb.MessageBatch) error {
	if !c.standIn.speaks.Load() {
		return nil
	}
	responses := raftpb.MessageBatch{SourceAddress: c.node, DeploymentId: batch.DeploymentId, BinVer: batch.BinVer}
	for i := range batch.Requests {
		if response, ok := agree(&batch.Requests[i]); ok {
			responses.Requests = append(responses.Requests, response)
		}
	}
	if len(responses.Requests) > 0 {
		c.messages(responses)
	}
	return nil
}

// agree is what a member answers that has all that the sender has, and has voted for nobody else.
// ok is false for what needs no answer.
func agree(m *raftpb.Message) (response raftpb.Message, ok bool) {
	response = raftpb.Message{ShardID: m.ShardID, From: m.To, To: m.From, Term: m.Term}
	switch m.Type {
	case raftpb.RequestPreVote:
		response.Type = raftpb.RequestPreVoteResp
	case raftpb.RequestVote:
		response.Type = raftpb.RequestVoteResp
	case raftpb.Replicate:
		response.Type, response.LogIndex = raftpb.ReplicateResp, m.LogIndex+uint64(len(m.Entries))
	case raftpb.Heartbeat:
		response.Type, response.Hint, response.HintHigh = raftpb.HeartbeatResp, m.Hint, m.HintHigh
	default:
		return raftpb.Message{}, false
	}
	return response, true
}
