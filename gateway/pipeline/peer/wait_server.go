package peer

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/traces"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

type awaitStream = grpc.BidiStreamingServer[internalv1.AwaitRequest, internalv1.AwaitResponse]

// waiting is the server side of an Await stream. It holds the waits that another node has forwarded. A wait is a blocking
// request, such as waiting for a lock or for queue messages.
type waiting struct {
	*Server

	mu      sync.Mutex
	pending map[uint64]*heldWait
	answers []*internalv1.PeerAnswer // responses that have not been sent yet, at most one per wait
	ready   chan struct{}            // signals that there are responses to send
}

// heldWait is a forwarded wait that has not completed yet.
type heldWait struct {
	shards.Wait
	span trace.Span // nil if the wait is not traced
}

// leave cancels a wait whose result is no longer needed.
func (h *heldWait) leave() {
	h.Cancel()
	traces.End(h.span, context.Canceled)
}

// Await implements PeerService. A separate goroutine receives and starts waits, while the handler's goroutine sends the
// responses.
func (s *Server) Await(stream awaitStream) error {
	if err := s.admit(stream.Context()); err != nil {
		return err
	}
	if err := stream.SendHeader(metadata.MD{}); err != nil {
		return err
	}

	w := &waiting{Server: s, pending: make(map[uint64]*heldWait), ready: make(chan struct{}, 1)}
	received := make(chan error, 1)
	go func() { // this goroutine exits when the stream ends
		err := w.receive(stream)
		w.end()
		received <- err
	}()

	for {
		select {
		case <-w.ready:
		case err := <-received:
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		case <-s.stopping:
			return errStopping // the client can retry its waits on another node
		case <-stream.Context().Done():
			return context.Cause(stream.Context())
		}
		for answers := w.take(); len(answers) > 0; answers = w.take() {
			if err := stream.Send(&internalv1.AwaitResponse{Answers: answers}); err != nil {
				return err
			}
		}
	}
}

// receive starts and cancels waits as the client requests, until the stream ends.
func (w *waiting) receive(stream awaitStream) (err error) {
	defer intercept.Recovered(&err)
	for {
		message, err := stream.Recv()
		if err != nil {
			return err
		}
		for _, one := range message.GetWaits() {
			w.begin(stream.Context(), one)
		}
		for _, id := range message.GetCancelIds() {
			w.cancel(id)
		}
	}
}

// cancel cancels a wait. If it has a parked command, the client still needs to learn whether that was proposed.
func (w *waiting) cancel(id uint64) {
	w.mu.Lock()
	held := w.pending[id]
	if held != nil && held.Parked == nil {
		delete(w.pending, id)
	}
	w.mu.Unlock()
	switch {
	case held == nil:
	case held.Parked == nil:
		held.leave()
	case held.Cancel():
		w.answer(id, &internalv1.CallAnswer{}, nil)
	}
}

func (w *waiting) begin(ctx context.Context, p *internalv1.PeerWait) {
	id := p.GetId()
	one := &heldWait{
		span:   w.trace(ctx, p.GetTraceParent(), "wait", p.GetShardId()),
		Tenant: tenancy.TenantID(p.GetTenant()), Namespace: tenancy.NamespaceID(p.GetNamespaceId()), Call: p.GetCall(), Parked: p.GetParked(),
		Since: time.Now().Add(-time.Duration(p.GetWaitedMs()) * time.Millisecond),
		Done:  func(answer *internalv1.CallAnswer, err error) { w.answer(id, answer, err) },
	}
	w.mu.Lock()
	w.pending[id] = one
	w.mu.Unlock()
	var err error
	if one.Parked != nil {
		err = checkCommand(one.Parked.GetCommand(), new(internalv1.Command))
	}
	if err == nil {
		err = w.cfg.Local.Await(shards.ShardID(p.GetShardId()), &one.Wait)
	}
	if err != nil {
		w.answer(id, nil, err)
	}
}

// answer queues the response to a wait, unless the wait was canceled.
func (w *waiting) answer(id uint64, answer *internalv1.CallAnswer, err error) {
	a := &internalv1.PeerAnswer{Id: id}
	encodeAnswer(a, answer, err)
	w.mu.Lock()
	defer w.mu.Unlock()
	held := w.pending[id]
	if held == nil {
		return
	}
	traces.End(held.span, err)
	delete(w.pending, id)
	w.answers = append(w.answers, a)
	select {
	case w.ready <- struct{}{}:
	default:
	}
}

func (w *waiting) take() []*internalv1.PeerAnswer {
	w.mu.Lock()
	defer w.mu.Unlock()
	n := min(len(w.answers), messageOperations)
	answers := w.answers[:n:n]
	if w.answers = w.answers[n:]; len(w.answers) == 0 {
		w.answers = nil
	}
	return answers
}

// end cancels the remaining waits after the stream has ended. No responses are needed, because the client fails its pending
// waits when the stream ends.
func (w *waiting) end() {
	w.mu.Lock()
	left := w.pending
	w.pending = make(map[uint64]*heldWait)
	w.mu.Unlock()
	for _, one := range left {
		one.leave()
	}
}
