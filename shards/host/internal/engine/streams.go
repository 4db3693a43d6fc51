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
	"github.com/flotillakv/flotilla/shards/raft/replica"
	"github.com/flotillakv/flotilla/shards/store"
)

const (
	// nodeStreamsMax limits how many snapshots are sent to one node at a time, and equals the number that a node restores at a
	// time. With this limit, the first snapshots finish sooner than if all of them shared the bandwidth. Without it, the engine
	// would open up to 64 connections, each of which uses about 3 MiB of memory.
	nodeStreamsMax = 4
	// catchUpMax is how long the leader retains the log entries that follow a snapshot after it has sent the snapshot, so that
	// the receiver can catch up.
	catchUpMax = 5 * time.Minute
	// CatchUpLogs is the factor by which a log may exceed its normal size limit while it retains entries for the receiver of a
	// snapshot.
	CatchUpLogs = 4
)

var errUnknownSnapshot = errors.New("the Raft engine tried to send an unknown snapshot")

// Streams manages the snapshots that this node sends.
//
// dragonboat sends snapshots on the worker goroutines that also start replicas and compact logs. A slow receiver would hold a
// worker and up to eight 2 MiB chunks. To avoid that, a replica does not write its state on the worker. It writes only a
// "promise": a small placeholder that identifies the snapshot and fits in the connection's buffer. The connection's own goroutine
// later replaces the promise with the state.
//
// If this node skips a snapshot, for example because too many are being sent, it tells dragonboat that the snapshot was sent. An
// error would make dragonboat pause all messages to the receiver's node. Nothing is lost, because the receiver still lacks
// entries, so Raft sends another snapshot.
type Streams struct {
	mu       sync.Mutex
	promised map[uint64]promise // the snapshots waiting to be sent, by promise number
	promises uint64
	open     map[*stream]struct{} // active streams
	// awaited holds, for each receiving replica, the last snapshot that was sent to it. The log entries after that snapshot
	// are retained for the receiver.
	awaited map[replicaKey]awaited
	// ended reports whether a local replica must no longer send snapshots.
	ended func(replicaKey) bool
}

func newStreams(ended func(replicaKey) bool) *Streams {
	return &Streams{
		promised: make(map[uint64]promise), open: make(map[*stream]struct{}),
		awaited: make(map[replicaKey]awaited), ended: ended,
	}
}

// promise is a snapshot that is waiting to be sent.
type promise struct {
	replica  *replica.Replica
	snapshot *store.Snapshot
	applied  int64 // the total bytes that the replica had applied when the snapshot was taken
}

// awaited describes a snapshot that is being sent or was sent, and whose receiver will need the log entries that follow it.
type awaited struct {
	index   uint64
	applied int64
	until   time.Time // when to stop retaining the entries; zero while the snapshot is being sent
}

const promiseBytes = 8

// register stores a prepared snapshot until its connection is ready to send it. It writes only a number that identifies the
// snapshot to w (the "promise" described at Streams).
func (s *Streams) register(r *replica.Replica, prepared any, w io.Writer) error {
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

// admit registers a stream, unless its target has reached nodeStreamsMax.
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

// await records that a replica will need the entries after a snapshot.
func (s *Streams) await(receiver replicaKey, a awaited) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.awaited[receiver] = a
}

// FirstNeeded returns the lowest log index that the receiver of a snapshot still needs, or 0 if there is no such receiver. It
// stops retaining entries for a receiver once the leader has applied more than bytesMax bytes since it took the snapshot.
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

// Cancel stops a replica's streams. Hooks.WithholdsSnapshots must already return true for the replica.
func (s *Streams) Cancel(shard shards.ShardID, replicaID uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.open {
		if c.sender == (replicaKey{uint64(shard), replicaID}) {
			c.cancel()
		}
	}
}

// streamTransport wraps the Raft transport. Its snapshot connections replace each placeholder (see Streams) with the real
// snapshot data.
type streamTransport struct {
	raftio.ITransport
	streams *Streams
}

// GetSnapshotConnection implements raftio.ITransport. It does not connect yet: the real connection is opened when the first chunk
// arrives. That chunk identifies the promised snapshot (see Streams), which must be closed if connecting fails.
func (t *streamTransport) GetSnapshotConnection(ctx context.Context, target string) (raftio.ISnapshotConnection, error) {
	ctx, cancel := context.WithCancel(ctx)
	return &stream{transport: t, ctx: ctx, cancel: cancel, target: target}, nil
}

// stream is one snapshot connection.
type stream struct {
	transport *streamTransport
	ctx       context.Context //nolint:containedctx // the context lasts as long as the connection
	cancel    context.CancelFunc
	target    string
	sender    replicaKey // set before the stream is passed to Streams.admit
	conn      raftio.ISnapshotConnection
	chunks    *snapshotChunks // nil before the first chunk
	unsent    bool            // if set, the remaining chunks are discarded
}

// SendChunk implements raftio.ISnapshotConnection. The engine sends three chunks: the promise, the file's trailer,
// and an empty last chunk.
func (c *stream) SendChunk(chunk raftpb.Chunk) error {
	err := c.send(chunk)
	if err != nil && c.ctx.Err() != nil {
		// The stream was canceled on this node. Report success, as the comment on Streams explains.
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

// sendState sends the snapshot that the first chunk refers to.
func (c *stream) sendState(first raftpb.Chunk) error {
	head, number, ok := cutPromise(first.Data)
	p, known := c.transport.streams.redeem(number)
	if !ok || !known {
		return errUnknownSnapshot
	}
	c.sender = replicaKey{first.ShardID, first.From}
	// Register the stream before checking whether the replica may still send snapshots. In the other order, a call to Cancel
	// between the two steps would miss this stream.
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
	c.unsent = err != nil // the error is not returned, because the replica has already reported it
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
