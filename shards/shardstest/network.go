package shardstest

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/flotillakv/flotilla/shards/raft/transport"
)

// A Network is an in-memory Raft transport between the nodes of a test. The zero value is ready to use.
type Network struct {
	mu    sync.Mutex
	nodes map[string]*endpoint
	cut   map[string]bool
	slow  map[string]time.Duration
	stuck map[string]bool
	// entries counts the log entries that were sent to each node.
	entries map[string]int
	// open is the number of snapshot connections that are open now, and made is the number that have ever been opened.
	open, made int
}

// Node returns the transport for the node with the given ID.
func (n *Network) Node(id string) transport.Network { return &endpoint{network: n, id: id} }

// Cut disconnects a node from the network, or reconnects it if cut is false.
func (n *Network) Cut(id string, cut bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.cut == nil {
		n.cut = make(map[string]bool)
	}
	n.cut[id] = cut
}

// Slow delays every batch of messages to a node by the given duration. Messages that are sent to the node during a delay are
// combined into the next batch.
func (n *Network) Slow(id string, takes time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.slow == nil {
		n.slow = make(map[string]time.Duration)
	}
	n.slow[id] = takes
}

// Stick makes all further snapshot transfers to a node hang until their senders give up.
func (n *Network) Stick(id string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.stuck == nil {
		n.stuck = make(map[string]bool)
	}
	n.stuck[id] = true
}

func (n *Network) isStuck(id string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.stuck[id]
}

// SnapshotsOpen returns the number of snapshot transfers in progress.
func (n *Network) SnapshotsOpen() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.open
}

// SnapshotsMade returns the number of snapshot transfers that were started.
func (n *Network) SnapshotsMade() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.made
}

// count adds a change to the number of open snapshot connections. The change is 1 when a connection is opened, and -1 when it
// is closed.
func (n *Network) count(change int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.open += change
	n.made += max(change, 0)
}

// Entries returns the number of log entries sent to a node, including retransmissions.
func (n *Network) Entries(id string) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.entries[id]
}

// carry counts the entries in a batch, and waits for the delay set by Slow.
func (n *Network) carry(to string, batch raftpb.MessageBatch) {
	n.mu.Lock()
	if n.entries == nil {
		n.entries = make(map[string]int)
	}
	for _, m := range batch.Requests {
		n.entries[to] += len(m.Entries)
	}
	takes := n.slow[to]
	n.mu.Unlock()
	if takes > 0 {
		<-time.After(takes)
	}
}

var errCut = errors.New("the node cannot be reached")

// reach returns the destination's endpoint, or errCut if either node is disconnected.
func (n *Network) reach(from, to string) (*endpoint, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	e, ok := n.nodes[to]
	if !ok || n.cut[from] || n.cut[to] {
		return nil, errCut
	}
	return e, nil
}

type endpoint struct {
	network  *Network
	id       string
	messages raftio.MessageHandler
	chunks   raftio.ChunkHandler

	// delivering is read-locked during each delivery. Close takes the write lock to wait for deliveries in progress, because
	// dragonboat must not receive messages after its transport is closed.
	delivering sync.RWMutex
	closed     bool
}

// Create implements config.TransportFactory.
func (e *endpoint) Create(_ config.NodeHostConfig, messages raftio.MessageHandler, chunks raftio.ChunkHandler) raftio.ITransport {
	return &endpoint{network: e.network, id: e.id, messages: messages, chunks: chunks}
}

// Validate implements config.TransportFactory.
func (*endpoint) Validate(string) bool { return true }

// Name implements raftio.ITransport.
func (*endpoint) Name() string { return "memory" }

// Start implements raftio.ITransport.
func (e *endpoint) Start() error {
	e.network.mu.Lock()
	defer e.network.mu.Unlock()
	if e.network.nodes == nil {
		e.network.nodes = make(map[string]*endpoint)
	}
	e.network.nodes[e.id] = e
	return nil
}

// Close implements raftio.ITransport.
func (e *endpoint) Close() error {
	e.delivering.Lock()
	e.closed = true
	e.delivering.Unlock()
	e.network.mu.Lock()
	defer e.network.mu.Unlock()
	if e.network.nodes[e.id] == e {
		delete(e.network.nodes, e.id)
	}
	return nil
}

// GetConnection implements raftio.ITransport.
func (e *endpoint) GetConnection(_ context.Context, target string) (raftio.IConnection, error) {
	_, err := e.network.reach(e.id, target)
	return &memoryConnection{from: e, to: target}, err
}

// GetSnapshotConnection implements raftio.ITransport.
func (e *endpoint) GetSnapshotConnection(ctx context.Context, target string) (raftio.ISnapshotConnection, error) {
	if _, err := e.network.reach(e.id, target); err != nil {
		return nil, err
	}
	e.network.count(1)
	return &snapshotConnection{memoryConnection{from: e, to: target}, ctx.Done()}, nil
}

type memoryConnection struct {
	from *endpoint
	to   string
}

// Close implements raftio.IConnection.
func (*memoryConnection) Close() {}

// SendMessageBatch implements raftio.IConnection. It copies the messages, as a real network does.
func (c *memoryConnection) SendMessageBatch(batch raftpb.MessageBatch) error {
	c.from.network.carry(c.to, batch)
	to, err := c.from.network.reach(c.from.id, c.to)
	if err != nil {
		return err
	}
	encoded, err := batch.Marshal()
	if err != nil {
		return err
	}
	var arrived raftpb.MessageBatch
	if err := arrived.Unmarshal(encoded); err != nil {
		return err
	}
	to.delivering.RLock()
	defer to.delivering.RUnlock()
	if to.closed {
		return errCut
	}
	to.messages(arrived)
	return nil
}

// snapshotConnection carries one snapshot.
type snapshotConnection struct {
	memoryConnection
	ended <-chan struct{}
}

// SendChunk implements raftio.ISnapshotConnection.
func (c *snapshotConnection) SendChunk(chunk raftpb.Chunk) error {
	if c.from.network.isStuck(c.to) {
		<-c.ended
		return errCut
	}
	to, err := c.from.network.reach(c.from.id, c.to)
	if err != nil {
		return err
	}

	encoded, err := chunk.Marshal()
	if err != nil {
		return err
	}
	var arrived raftpb.Chunk
	if err := arrived.Unmarshal(encoded); err != nil {
		return err
	}

	to.delivering.RLock()
	defer to.delivering.RUnlock()
	if to.closed {
		return errCut
	}

	if !to.chunks(arrived) {
		return errors.New("the snapshot is refused")
	}
	return nil
}

// Close implements raftio.ISnapshotConnection.
func (c *snapshotConnection) Close() { c.from.network.count(-1) }

// OnDisconnect implements transport.Network. The network has no connections that could end.
func (*endpoint) OnDisconnect(func(node string)) {}
