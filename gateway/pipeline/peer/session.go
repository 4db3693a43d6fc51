package peer

import (
	"context"
	"errors"
	"sync"
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
	"github.com/flotillakv/flotilla/shards"
)

// A session is one stream to a node, with its pending requests.
//
// The link's sender goroutine registers operations, writes them, and records the result of the write. The receiver goroutine
// completes the operations when their responses arrive. If the stream ends during a write, the sender fails the operations in
// that write, because only the sender knows whether they were written (E1).
type session struct {
	node   string
	stream internalv1grpc.PeerService_ExchangeClient
	cancel func(error)
	// landed is called with operations that have finished, to release their in-flight capacity. It must be called exactly once
	// for each operation, and without holding mu.
	landed func([]*operation)
	// wake notifies the sender that the session is closed or closing.
	wake func()

	mu      sync.Mutex
	pending map[uint64]*operation
	lastID  uint64
	ended   error
	// closing is set once the node has announced that it is stopping and accepts no more operations.
	closing bool
	// heard is when the last message arrived from the node, or when the link stopped being idle, whichever is later.
	heard time.Time
	// stalls counts the consecutive sweeps that found commands pending while heard was equal to stalledSince.
	stalls       int
	stalledSince time.Time
}

// register assigns IDs to operations and marks them pending.
func (s *session) register(ops []*operation, ids []uint64) []uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, op := range ops {
		s.lastID++
		s.pending[s.lastID] = op
		ids = append(ids, s.lastID)
	}
	return ids
}

// wrote records the result of writing registered operations. It fails them if the write failed or the
// session has ended.
func (s *session) wrote(ops []*operation, ids []uint64, err error) {
	s.mu.Lock()
	ended := s.ended
	lost := ops[:0:0]
	for i, op := range ops {
		op.sent = err == nil
		if _, ok := s.pending[ids[i]]; ok && (err != nil || ended != nil) {
			delete(s.pending, ids[i])
			lost = append(lost, op)
		}
	}
	s.mu.Unlock()
	for _, op := range lost {
		if err != nil {
			op.fail(unreachable(s.node, err))
		} else {
			op.lose(unreachable(s.node, ended))
		}
	}
	s.landed(lost)
}

// over returns an error once the session accepts no more writes.
func (s *session) over() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.ended != nil:
		return unreachable(s.node, s.ended)
	case s.closing:
		return unreachable(s.node, shards.ErrStopping)
	default:
		return nil
	}
}

// hear resets the timer that measures how long the node has been silent.
func (s *session) hear() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.heard = time.Now()
}

// receive dispatches responses until the stream ends, then closes the session.
func (s *session) receive() {
	var answered []*operation
	for {
		message, err := s.stream.Recv()
		if err != nil {
			if cause := context.Cause(s.stream.Context()); cause != nil && !errors.Is(cause, context.Canceled) {
				err = cause // prefer the cause with which the link canceled the stream
			}
			s.end(err)
			return
		}
		answered = s.answers(message, answered[:0])
		s.landed(answered)
		clear(answered)
	}
}

// answers delivers the responses in a message. It appends the operations that they complete to answered, and returns the
// result.
func (s *session) answers(message *internalv1.ExchangeResponse, answered []*operation) []*operation {
	s.mu.Lock()
	s.heard = time.Now()
	if message.GetClosing() {
		s.closing = true
	}
	s.mu.Unlock()
	for _, a := range message.GetAnswers() {
		op := s.answered(a.GetId())
		if op != nil && op.answer(s.node, a) && (op.call != nil || s.forget(a.GetId())) {
			answered = append(answered, op)
		}
	}
	if message.GetClosing() {
		s.wake()
	}
	return answered
}

// answered returns the pending operation with the given ID, or nil if there is none. If the operation is a command, it is also
// removed from the pending operations, so that it cannot be completed twice.
func (s *session) answered(id uint64) *operation {
	s.mu.Lock()
	defer s.mu.Unlock()
	op := s.pending[id]
	if op != nil && op.call != nil {
		delete(s.pending, id)
	}
	return op
}

// forget removes a finished operation. It returns false if it was already removed.
func (s *session) forget(id uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, ok := s.pending[id]
	delete(s.pending, id)
	return ok
}

// end closes the session and fails the operations that were sent. Operations that the sender is still writing are left to the
// sender, which fails them in session.wrote.
func (s *session) end(err error) {
	s.mu.Lock()
	if s.ended != nil {
		s.mu.Unlock()
		return
	}
	s.ended = err
	var lost []*operation
	for id, op := range s.pending {
		if op.sent {
			delete(s.pending, id)
			lost = append(lost, op)
		}
	}
	s.mu.Unlock()
	s.cancel(err)
	for _, op := range lost {
		op.lose(unreachable(s.node, err))
	}
	s.landed(lost)
	s.wake()
}

var (
	errSilent = errors.New("it was silent for too long")
	errLate   = errors.New("it did not respond in time")
)

// lateAfter is how long after its deadline a sent operation still waits for a response. A command may already be in the Raft log
// at its deadline. The extra time lets its caller get the actual result instead of an unknown outcome.
const lateAfter = time.Second

// sweep fails overdue operations. It returns how long the node has been silent, how many operations are still pending, and
// the value of stalls.
func (s *session) sweep(now time.Time) (silent time.Duration, asked, stalls int) {
	s.mu.Lock()
	var late []*operation
	commands := false
	for id, op := range s.pending {
		if op.sent && now.After(op.deadline.Add(lateAfter)) {
			delete(s.pending, id)
			late = append(late, op)
		} else if op.sent && op.call != nil {
			commands = true
		}
	}
	if !commands || !s.heard.Equal(s.stalledSince) {
		s.stalls, s.stalledSince = 0, s.heard
	}
	if commands {
		s.stalls++
	}
	silent, asked, stalls = now.Sub(s.heard), len(s.pending), s.stalls
	s.mu.Unlock()
	for _, op := range late {
		op.lose(unreachable(s.node, errLate))
	}
	s.landed(late)
	return silent, asked, stalls
}

// commandShards returns the shards of the pending commands.
func (s *session) commandShards() map[shards.ShardID]bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	pending := make(map[shards.ShardID]bool)
	for _, op := range s.pending {
		if op.call != nil {
			pending[op.shard] = true
		}
	}
	return pending
}

func unreachable(node string, cause error) error {
	return &shards.UnreachableError{Node: node, Cause: cause}
}
