package engine

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/lni/dragonboat/v4/statemachine"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/replica"
	"github.com/flotillakv/flotilla/shards/store"
)

const (
	// nodeStreamsMax is how many snapshots are sent to one node at a time, which restores as
	// many: the first are there sooner than if all shared the way. The engine makes up to 64
	// connections, and each takes about 3 MiB.
	nodeStreamsMax = 4
	// catchUpMax is for how long after a snapshot was sent the log behind it is kept, for the
	// replica that restores it to go on from there.
	catchUpMax = 5 * time.Minute
	// CatchUpLogs is how many times as long as usual a log may become for that.
	CatchUpLogs = 4
)

var errUnknownSnapshot = errors.New("the Raft engine tried to send an unknown snapshot")

// Streams are the snapshots that this node's replicas send to others.
//
// The engine has the workers send them that also start replicas and shorten logs, and keeps
// a worker, and up to eight chunks of 2 MiB, for as long as the other side takes. So a
// replica gives the worker no more than a promise of its state, which goes at once into the
// buffer of the engine's connection. The connection, which has a goroutine of its own,
// replaces it by the state.
//
// What is not sent for a reason of this node's own passes for sent: the other replica says
// that it misses entries, and Raft sends a snapshot again. An error would have the engine
// send that node no messages at all for a while.
type Streams struct {
	mu       sync.Mutex
	promised map[uint64]promise // by number
	promises uint64
	open     map[*stream]struct{} // those that send
	// awaited are the snapshots that were sent last, by the replicas that they are for.
	awaited map[replicaKey]awaited
	// ended is asked of each replica that begins to send.
	ended func(replicaKey) bool
}

func newStreams(ended func(replicaKey) bool) *Streams {
	return &Streams{
		promised: make(map[uint64]promise), open: make(map[*stream]struct{}),
		awaited: make(map[replicaKey]awaited), ended: ended,
	}
}

// promise is state that is to be sent.
type promise struct {
	replica  *replica.Replica
	snapshot *store.Snapshot
	applied  int64 // bytes, by then
}

// awaited is a snapshot whose receiver needs the log behind it.
type awaited struct {
	index   uint64
	applied int64
	until   time.Time // zero while it is being sent
}

const promiseBytes = 8

// Promise keeps what a replica has prepared, and writes its number.
func (s *Streams) Promise(r *replica.Replica, prepared any, w io.Writer) error {
	snapshot, ok := prepared.(*store.Snapshot)
	if !ok {
		return fmt.Errorf("send a snapshot: unexpected type %T", prepared)
	}
	s.mu.Lock()
	s.promises++
	number := s.promises
	s.promised[number] = promise{replica: r, snapshot: snapshot, applied: r.AppliedBytes()}
	s.mu.Unlock()
	if _, err := w.Write(binary.BigEndian.AppendUint64(nil, number)); err != nil {
		s.redeem(number)
		return errors.Join(statemachine.ErrSnapshotStreaming, snapshot.Close())
	}
	return nil
}

func (s *Streams) redeem(number uint64) (promise, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p, ok := s.promised[number]
	delete(s.promised, number)
	return p, ok
}

// admit lets a stream begin, unless its node is sent enough already.
func (s *Streams) admit(c *stream) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	same := 0
	for other := range s.open {
		if other.target == c.target {
			same++
		}
	}
	if same >= nodeStreamsMax {
		return false
	}
	s.open[c] = struct{}{}
	return true
}

// await notes that a replica will need the log behind a snapshot.
func (s *Streams) await(receiver replicaKey, a awaited) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.awaited[receiver] = a
}

// FirstNeeded is the first entry of a shard's log that a replica needs which is sent a snapshot, or
// was, unless more than bytesMax have been applied since; 0 if there is none.
func (s *Streams) FirstNeeded(id shards.ShardID, applied, bytesMax int64) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	var first uint64
	for receiver, a := range s.awaited {
		if receiver.shard != uint64(id) {
			continue
		}
		if applied-a.applied > bytesMax || !a.until.IsZero() && time.Now().After(a.until) {
			delete(s.awaited, receiver)
		} else if first == 0 || a.index < first {
			first = a.index
		}
	}
	return first
}

// Cancel ends what a replica sends that is on the host's list no more.
func (s *Streams) Cancel(shard shards.ShardID, replicaID uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.open {
		if c.sender == (replicaKey{uint64(shard), replicaID}) {
			c.cancel()
		}
	}
}

// streamTransport is a transport that sends what was promised.
type streamTransport struct {
	raftio.ITransport
	streams *Streams
}

// GetSnapshotConnection implements raftio.ITransport. It connects when there is something to
// send: were there an error before, nobody would know which promise is void.
func (t *streamTransport) GetSnapshotConnection(ctx context.Context, target string) (raftio.ISnapshotConnection, error) {
	ctx, cancel := context.WithCancel(ctx)
	return &stream{transport: t, ctx: ctx, cancel: cancel, target: target}, nil
}

// stream is one of the connections.
type stream struct {
	transport *streamTransport
	ctx       context.Context //nolint:containedctx // the connection's life
	cancel    context.CancelFunc
	target    string
	sender    replicaKey // set before it is open
	conn      raftio.ISnapshotConnection
	chunks    *snapshotChunks // nil before the first
	unsent    bool            // the rest is not sent either
}

// SendChunk implements raftio.ISnapshotConnection. The engine has three chunks: the promise,
// the end of the file that the other side makes of all, and one that says that it is the last.
func (c *stream) SendChunk(chunk raftpb.Chunk) error {
	err := c.send(chunk)
	if err != nil && c.ctx.Err() != nil { // it was ended here
		c.unsent, err = true, nil
	}
	return err
}

func (c *stream) send(chunk raftpb.Chunk) error {
	switch {
	case c.unsent:
		return nil
	case c.chunks == nil:
		return c.sendState(chunk)
	case chunk.IsLastChunk():
		return c.finish(chunk)
	default:
		return c.chunks.end(chunk.Data)
	}
}

// sendState sends what the first chunk promises.
func (c *stream) sendState(first raftpb.Chunk) error {
	head, number, ok := cutPromise(first.Data)
	p, known := c.transport.streams.redeem(number)
	if !ok || !known {
		return errUnknownSnapshot
	}
	c.sender = replicaKey{first.ShardID, first.From}
	// It may have ended just before it was among those that are open.
	if !c.transport.streams.admit(c) || c.transport.streams.ended(c.sender) {
		c.unsent = true
		return p.snapshot.Close()
	}
	var err error
	if c.conn, err = c.transport.ITransport.GetSnapshotConnection(c.ctx, c.target); err != nil {
		return errors.Join(err, p.snapshot.Close())
	}
	receiver := replicaKey{first.ShardID, first.ReplicaID}
	c.transport.streams.await(receiver, awaited{index: first.Index, applied: p.applied})
	c.chunks = newSnapshotChunks(c.conn, first, head)
	err = p.replica.SaveSnapshot(p.snapshot, c.chunks, c.ctx.Done())
	if c.chunks.err != nil {
		return c.chunks.err
	}
	c.unsent = err != nil // the replica has told why
	return nil
}

func (c *stream) finish(last raftpb.Chunk) error {
	if err := c.chunks.finish(last); err != nil {
		return err
	}
	receiver := replicaKey{last.ShardID, last.ReplicaID}
	s := c.transport.streams
	s.mu.Lock()
	defer s.mu.Unlock()
	if a, ok := s.awaited[receiver]; ok {
		a.until = time.Now().Add(catchUpMax)
		s.awaited[receiver] = a
	}
	return nil
}

// Close implements raftio.ISnapshotConnection.
func (c *stream) Close() {
	s := c.transport.streams
	s.mu.Lock()
	delete(s.open, c)
	s.mu.Unlock()
	if c.conn != nil {
		c.conn.Close()
	}
	c.cancel()
}
