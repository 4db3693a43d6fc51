package peer

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
	"github.com/flotillakv/flotilla/shards"
)

// waitsIdleMax is how often the Await stream to a node is checked for pending waits. The stream is closed if there are none.
const waitsIdleMax = time.Minute

var errWaitsIdle = errors.New("the wait was abandoned")

// waitSource holds the blocking requests (shards.Wait) that this node has forwarded to one other node. They share a stream that
// is opened on demand. If the stream ends, all of them fail and may be retried on another node.
type waitSource struct {
	link *link

	mu      sync.Mutex
	lastID  uint64
	pending map[uint64]*shards.Wait
	begin   []*internalv1.PeerWait // new waits that have not been sent yet
	cancel  []uint64               // IDs of canceled waits that have not been sent yet
	changed chan struct{}          // signals that there is something to send
	running bool
}

func newWaitSource(l *link) *waitSource {
	return &waitSource{link: l, pending: make(map[uint64]*shards.Wait), changed: make(chan struct{}, 1)}
}

// Await forwards a blocking request to a node, which must be the shard's leader. If Await returns an error, w.Done is not
// called. The last argument identifies the caller's trace span, as in Submit.
func (p *Pool) Await(node string, shard shards.ShardID, w *shards.Wait, parent string) error {
	l, err := p.link(node)
	if err != nil {
		return err
	}
	return l.waits.ask(shard, w, parent)
}

func (s *waitSource) ask(shard shards.ShardID, w *shards.Wait, parent string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.running {
		if !s.link.work(s.run) {
			return shards.ErrStopping
		}
		s.running = true
	}
	s.lastID++
	w.HeldBy(s, s.lastID)
	s.pending[s.lastID] = w
	s.begin = append(s.begin, &internalv1.PeerWait{
		Id: s.lastID, ShardId: uint64(shard), Tenant: string(w.Tenant), NamespaceId: uint64(w.Namespace), Call: w.Call, TraceParent: parent,
		WaitedMs: uint64(max(0, time.Since(w.Since).Milliseconds())), Parked: w.Parked,
	})
	s.wake()
	return nil
}

// CancelWait implements shards.WaitHolder.
func (s *waitSource) CancelWait(w *shards.Wait, id uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, ok := s.pending[id]; !ok {
		return false
	}
	s.cancel = append(s.cancel, id)
	s.wake()
	if w.Parked != nil {
		return false
	}
	delete(s.pending, id)
	return true
}

func (s *waitSource) wake() {
	select {
	case s.changed <- struct{}{}:
	default:
	}
}

// run opens the stream and serves it until it ends or becomes idle. It then fails any waits that are still pending.
func (s *waitSource) run() {
	err := s.serve()
	s.mu.Lock()
	left := s.pending
	s.pending, s.begin, s.cancel, s.running = make(map[uint64]*shards.Wait), nil, nil, false
	s.mu.Unlock()
	for _, w := range left {
		w.Done(nil, unreachable(s.link.node, err))
	}
}

func (s *waitSource) serve() error {
	conn, done, err := s.link.watching()
	if err != nil {
		return err
	}
	defer done()
	stream, ctx, cancel, err := openStream(s.link.ctx, s.link, internalv1grpc.NewPeerServiceClient(conn).Await, nil)
	if err != nil {
		return err
	}
	var receiving sync.WaitGroup
	receiving.Go(func() { cancel(s.receive(stream)) })
	defer receiving.Wait()
	defer cancel(nil)
	return s.write(ctx, stream)
}

// write sends new waits and cancellations until the stream ends or becomes idle.
func (s *waitSource) write(ctx context.Context, stream internalv1grpc.PeerService_AwaitClient) error {
	idle := time.NewTicker(waitsIdleMax)
	defer idle.Stop()
	for {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-idle.C:
			if s.idle() {
				return errWaitsIdle // a wait that was added just now fails, and its caller retries
			}
		case <-s.changed:
		}
		for message := s.next(); message != nil; message = s.next() {
			if err := stream.Send(message); err != nil {
				<-ctx.Done() // the receiver cancels ctx with the actual error
				return context.Cause(ctx)
			}
		}
	}
}

// next returns the next message to send, or nil if there is nothing to send.
func (s *waitSource) next() *internalv1.AwaitRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.begin) == 0 && len(s.cancel) == 0 {
		return nil
	}
	n := min(len(s.begin), messageOperations)
	message := &internalv1.AwaitRequest{Waits: s.begin[:n:n]}
	if s.begin = s.begin[n:]; len(s.begin) == 0 {
		// Cancellations are held back until all new waits have been sent, so that a cancellation never precedes its wait.
		message.CancelIds, s.begin, s.cancel = s.cancel, nil, nil
	}
	return message
}

func (s *waitSource) idle() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.pending) == 0
}

// receive dispatches responses until the stream ends.
func (s *waitSource) receive(stream internalv1grpc.PeerService_AwaitClient) error {
	for {
		message, err := stream.Recv()
		if err != nil {
			return fmt.Errorf("the waits have ended: %w", err)
		}
		for _, answer := range message.GetAnswers() {
			s.mu.Lock()
			w := s.pending[answer.GetId()]
			delete(s.pending, answer.GetId())
			s.mu.Unlock()
			if w == nil {
				continue // the wait was canceled in the meantime
			}
			response, err := decodeAnswer(s.link.node, answer)
			called, ok := response.(*internalv1.CallAnswer)
			if err == nil && !ok {
				err = fmt.Errorf("node %s responded to a wait with a %T", s.link.node, response)
			}
			w.Done(called, err)
		}
	}
}
