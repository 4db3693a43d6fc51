package transport

import (
	"context"
	"sync/atomic"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
)

// A StandIn is the transport of a node whose peers are permanently lost. It drops all messages until Speak is
// called. Then it impersonates the other members, which vote for the local replica and acknowledge its entries.
//
// Removing lost members requires a quorum. With the stand-in, the local replica becomes leader, commits its whole log, and
// removes them normally. By contrast, dragonboat's own recovery tool replaces the log with an exported snapshot, which loses
// acknowledged entries that were not yet known to be committed. With the stand-in, the log also stays valid at every step, so a
// crash during recovery does no harm.
//
// This is safe only if the other members never return, because they may have committed different entries.
type StandIn struct {
	NoPeers
	speaks atomic.Bool
}

// Speak starts responding on behalf of the other members.
func (s *StandIn) Speak() { s.speaks.Store(true) }

// Create implements config.TransportFactory.
func (s *StandIn) Create(_ config.NodeHostConfig, messages raftio.MessageHandler, _ raftio.ChunkHandler) raftio.ITransport {
	return &standInTransport{speaks: s.speaks.Load, messages: messages}
}

type standInTransport struct {
	NoPeers
	speaks   func() bool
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
	if !c.speaks() {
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

// agree returns the response that a member would send if it were up to date and had not voted yet. It returns false if the
// message needs no response.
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
