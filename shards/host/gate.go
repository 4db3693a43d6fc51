package host

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/flotillakv/flotilla/shards"
)

// gate keeps what other nodes send from the engine until it has started, and from
// other nodes what harms. The engine starts its transport before the rest of itself,
// and takes a message that comes in between, as on a busy node that starts again, for
// the end of the world. Raft sends again what is dropped.
type gate struct {
	config.TransportFactory
	open atomic.Bool
	// shut keeps all out while there is no room for it. To the others the node is gone
	// for a while: were only the entries dropped, its leaders would send them again with
	// each heartbeat.
	shut atomic.Bool
	// isolated are the shards whose replicas here hear nobody, nil for none: see Isolate.
	isolated   atomic.Pointer[[]shards.ShardID]
	heartbeats *heartbeats
	streams    *streams
	takeovers  takeovers
	// refuses tells of a message that its replica must not be given.
	refuses func(*raftpb.Message) bool
	// admitsSnapshot is called with the first chunk of each snapshot, and may block.
	admitsSnapshot func(*raftpb.Chunk) bool
	// awaitSaved is called with each outgoing message, and may block: see Host.awaitSaved.
	awaitSaved func(*raftpb.Message) bool
}

func (g *gate) passes() bool { return g.open.Load() && !g.shut.Load() }

// isolates reports whether a shard's replica here hears nobody.
func (g *gate) isolates(shard uint64) bool {
	isolated := g.isolated.Load()
	return isolated != nil && slices.Contains(*isolated, shards.ShardID(shard))
}

// Create implements config.TransportFactory.
func (g *gate) Create(cfg config.NodeHostConfig, messages raftio.MessageHandler, chunks raftio.ChunkHandler) raftio.ITransport {
	transport := g.TransportFactory.Create(cfg,
		func(batch raftpb.MessageBatch) {
			if !g.passes() {
				return
			}
			refused := func(m raftpb.Message) bool { return g.isolates(m.ShardID) || g.refuses(&m) }
			if slices.ContainsFunc(batch.Requests, refused) {
				batch.Requests = slices.DeleteFunc(slices.Clone(batch.Requests), refused)
			}
			now := time.Now()
			batch.Requests = g.heartbeats.take(batch.Requests, now)
			again := g.takeovers.take(&batch, now)
			messages(batch)
			for _, takeover := range again {
				messages(takeover)
			}
		},
		func(chunk raftpb.Chunk) bool {
			return g.passes() && !g.isolates(chunk.ShardID) && (chunk.ChunkId != 0 || g.admitsSnapshot(&chunk)) && chunks(chunk)
		},
	)
	return &streamTransport{&filterTransport{transport, g.sends}, g.streams}
}

// sends reports whether a message goes out, once it may.
func (g *gate) sends(m *raftpb.Message) bool {
	return g.awaitSaved(m) && g.heartbeats.passes(m, time.Now())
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
	for i := range batch.Requests { // by index, or each message would be copied to the heap
		if c.sends(&batch.Requests[i]) {
			kept = append(kept, batch.Requests[i])
		}
	}
	if batch.Requests = kept; len(kept) == 0 {
		return nil
	}
	return c.IConnection.SendMessageBatch(batch)
}
