package engine

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/raft/transport"
)

// Gate wraps the Raft transport to filter incoming and outgoing traffic. It drops all incoming messages until Open is called,
// because dragonboat starts its transport first, and crashes if a message arrives before its other parts are ready. Raft resends
// dropped messages.
type Gate struct {
	transport.Network
	hooks      Hooks
	open       atomic.Bool
	paused     atomic.Bool
	isolated   atomic.Pointer[[]shards.ShardID]
	required   atomic.Pointer[map[shards.ShardID]shards.LogPosition]
	heartbeats *heartbeats
	streams    *Streams
	takeovers  takeovers
	campaigns  campaigns
	roundTrips roundTrips
	nonVoting  nonVotingBeats
}

// Open starts the delivery of incoming messages.
func (g *Gate) Open() { g.open.Store(true) }

// SetPaused turns the dropping of all incoming traffic on or off. The host turns it on while the disk is full, so that the node
// appears to be down. Heartbeats must be dropped along with log entries. Otherwise, leaders would resend the dropped entries
// after every heartbeat.
func (g *Gate) SetPaused(paused bool) { g.paused.Store(paused) }

// Isolate sets the shards whose incoming traffic is dropped.
func (g *Gate) Isolate(ids []shards.ShardID) { g.isolated.Store(&ids) }

// RequireLogs sets, for each shard, the position that a candidate's log must have reached. The vote requests of other candidates
// are dropped in both directions.
func (g *Gate) RequireLogs(ends map[shards.ShardID]shards.LogPosition) { g.required.Store(&ends) }

// isFromOutdatedCandidate reports whether a message is a vote request that RequireLogs excludes.
func (g *Gate) isFromOutdatedCandidate(m *raftpb.Message) bool {
	if m.Type != raftpb.RequestPreVote && m.Type != raftpb.RequestVote {
		return false
	}
	required := g.required.Load()
	return required != nil && shards.LogPosition{Term: m.LogTerm, Index: m.LogIndex}.Before((*required)[shards.ShardID(m.ShardID)])
}

// Forget discards the state that is kept for a shard.
func (g *Gate) Forget(id shards.ShardID) {
	g.heartbeats.forget(id)
	g.campaigns.forget(id)
	g.roundTrips.forget(id)
	g.nonVoting.forget(id)
}

// Blocks reports whether a shard's incoming traffic is dropped for any reason.
func (g *Gate) Blocks(id shards.ShardID) bool { return !g.passes() || g.isolates(uint64(id)) }

func (g *Gate) passes() bool { return g.open.Load() && !g.paused.Load() }

// isolates reports whether a shard's incoming traffic is dropped.
func (g *Gate) isolates(shard uint64) bool {
	isolated := g.isolated.Load()
	return isolated != nil && slices.Contains(*isolated, shards.ShardID(shard))
}

// Create implements config.TransportFactory.
func (g *Gate) Create(cfg config.NodeHostConfig, messages raftio.MessageHandler, chunks raftio.ChunkHandler) raftio.ITransport {
	g.OnDisconnect(func(node string) {
		if g.passes() {
			g.hooks.Disconnected(node)
		}
	})
	created := g.Network.Create(cfg,
		func(batch raftpb.MessageBatch) {
			if !g.passes() {
				return
			}
			now := time.Now()
			batch.Requests = g.roundTrips.receive(g.admit(batch.Requests, now), now)
			batch.Requests = g.heartbeats.receive(g.nonVoting.receive(batch.Requests, now), now)
			again := g.takeovers.receive(&batch, now)
			messages(batch)
			for _, takeover := range again {
				messages(takeover)
			}
		},
		func(chunk raftpb.Chunk) bool {
			if !g.passes() || g.isolates(chunk.ShardID) {
				return false
			}
			shard, first := shards.ShardID(chunk.ShardID), chunk.ChunkId == 0
			if first && !g.hooks.AdmitsSnapshot(shard, chunk.From, chunk.ReplicaID) {
				return false
			}
			return (g.hooks.AdmitsChunk == nil || g.hooks.AdmitsChunk(shard, chunk.ReplicaID, len(chunk.Data), first)) && chunks(chunk)
		},
	)
	g.campaigns.deliver = messages
	return &streamTransport{&filterTransport{created, g.sends}, g.streams}
}

// admit returns the incoming messages that are not rejected. It does not modify the caller's slice.
func (g *Gate) admit(messages []raftpb.Message, now time.Time) []raftpb.Message {
	kept, dropped := messages, false
	// Iterate by index, because taking the address of a loop variable would copy each message to the heap.
	for i := range messages {
		rejected := g.isolates(messages[i].ShardID) || forwardsCommands(&messages[i]) || g.isFromOutdatedCandidate(&messages[i]) ||
			g.hooks.Rejects(describe(&messages[i])) || !g.campaigns.admits(&messages[i], now)
		switch {
		case rejected && !dropped:
			kept, dropped = slices.Clone(messages[:i]), true
		case !rejected && dropped:
			kept = append(kept, messages[i])
		}
	}
	return kept
}

// forwardsCommands reports whether a message passes a deposed leader's commands on to its successor. They carry the old leader's
// shard clock, which may be ahead and would then shorten leases (C1 of replica.Clock). Both nodes drop such a message, because one
// of them may run an older version. Membership changes have no clock, and are forwarded in messages of their own.
func forwardsCommands(m *raftpb.Message) bool {
	return m.Type == raftpb.Propose && len(m.Entries) > 0 && !m.Entries[0].IsConfigChange()
}

// sends waits until an outgoing message may be sent, and then returns true. It returns false if the message must be dropped.
// It may add a stamp to the message (see roundTrips).
func (g *Gate) sends(m *raftpb.Message) bool {
	if forwardsCommands(m) || g.isFromOutdatedCandidate(m) {
		return false
	}
	// A message must not announce a commit index that the leader has not saved yet (see Hooks.AwaitSaved). Only Replicate
	// messages need this check, because dragonboat sends all others after it has saved its log.
	if m.Type == raftpb.Replicate && !g.hooks.AwaitSaved(shards.ShardID(m.ShardID), m.From, m.Commit) {
		return false
	}
	if (m.Type == raftpb.Replicate || m.Type == raftpb.Heartbeat) && g.hooks.Announces != nil {
		g.hooks.Announces(shards.ShardID(m.ShardID), m.From, m.Commit)
	}
	now := time.Now()
	g.campaigns.sent(m, now)
	if !g.heartbeats.passes(m, now) {
		return false
	}
	g.roundTrips.send(m, now)
	return true
}

// filterTransport is a transport that sends only the messages that a function accepts.
type filterTransport struct {
	raftio.ITransport
	sends func(*raftpb.Message) bool
}

// GetConnection implements raftio.ITransport.
func (t *filterTransport) GetConnection(ctx context.Context, target string) (raftio.IConnection, error) {
	conn, err := t.ITransport.GetConnection(ctx, target)
	if err != nil {
		return nil, err
	}
	return &filterConn{conn, t.sends}, nil
}

type filterConn struct {
	raftio.IConnection
	sends func(*raftpb.Message) bool
}

// SendMessageBatch implements raftio.IConnection.
func (c *filterConn) SendMessageBatch(batch raftpb.MessageBatch) error {
	kept := batch.Requests[:0]
	// Iterate by index, because taking the address of a loop variable would copy each message to the heap.
	for i := range batch.Requests {
		if c.sends(&batch.Requests[i]) {
			kept = append(kept, batch.Requests[i])
		}
	}
	if batch.Requests = kept; len(kept) == 0 {
		return nil
	}
	return c.IConnection.SendMessageBatch(batch)
}
