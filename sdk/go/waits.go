package flotilla

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/anypb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/sdk/go/internal/pacing"
)

const (
	// waitsMessageMax is the maximum number of new waits per message.
	waitsMessageMax = 1000
	// waitsHeartbeatEvery is the heartbeat interval. If the server is silent for a whole interval, the stream is
	// considered dead.
	waitsHeartbeatEvery = 10 * time.Second
	// waitsIdleMax is roughly how long an unused stream stays open.
	waitsIdleMax = time.Minute
	// pushedMax limits the results of one wait that its caller has not handled yet.
	pushedMax = 16
)

// waitsTriesMax limits retries while stream support is unknown, before falling back to long polling.
const waitsTriesMax = 5

// waitsFew is the number of pending waits up to which all of them fall back. More long polls would crowd out other calls.
const waitsFew = 16

var (
	// errNoStream means that streams are unavailable, so the caller must long-poll.
	errNoStream = errors.New("there is no stream to wait on")
	// errStreamUnknown means that stream support is still being probed.
	errStreamUnknown = errors.New("stream support is not known yet")
	errWaitsSilent   = errors.New("the server did not respond to a heartbeat")
	errWaitsIdle     = errors.New("the wait stream was idle")
	errWaitsBroken   = errors.New("the wait stream failed")
)

// waits multiplexes all of a client's waits over one stream per endpoint.
type waits struct {
	open      func(ctx context.Context, index int) (*waitStream, error)
	check     func(ctx context.Context, namespace string, request *anypb.Any)
	endpoints *endpoints
	tracing   *Tracing
	quotaLog  *quotaLog
	// pending counts the calls of await, and reads those of readState.
	pending, reads atomic.Int64
	// polledAt is when one of many waits last fell back to a long poll, in Unix nanoseconds.
	polledAt atomic.Int64

	mu       sync.Mutex
	sessions map[int]*waitSession // by endpoint
	closed   bool
	done     sync.WaitGroup
}

// waitStream is a stream to an endpoint.
type waitStream struct {
	*connect.BidiStreamForClientSimple[flotillav1.AwaitRequest, flotillav1.AwaitResponse]
	tracker attemptTracker
}

// openWaits opens a stream to an endpoint, if streams are known to work there.
func (c *Client) openWaits(ctx context.Context, index int) (*waitStream, error) {
	to := attemptTracker{all: c.endpoints}
	to.start(index)
	if !c.streamsTo(to.index) {
		// One slow response must not turn thousands of waits into long polls, each of which may open a connection.
		support := &c.endpoints.support[to.index]
		if held, _ := support.blocked(); held && !support.inDoubt() {
			return nil, errNoStream
		}
		return nil, errStreamUnknown
	}
	stream, err := c.waiting.Await(withEndpoint(ctx, index))
	return &waitStream{BidiStreamForClientSimple: stream, tracker: to}, err
}

// checkWait sends the request of a failed wait as an ordinary read. A wait is silent on a healthy endpoint too, whereas a read is
// hedged until it finds such an endpoint, and then shows that the client is connected again.
func (c *Client) checkWait(ctx context.Context, namespace string, request *anypb.Any) {
	_, _ = c.Namespace(namespace).KV.operatePacked(ctx, request) // the repeated wait gets the result
}

// await blocks until the request's condition is met, reconnecting as needed. A nil response is too large for
// the stream and must be fetched separately. On errNoStream, the caller must long-poll.
func (w *waits) await(ctx context.Context, namespace string, request *anypb.Any) (*anypb.Any, error) {
	return w.awaitPushed(ctx, namespace, func() (*anypb.Any, error) { return request, nil }, nil)
}

// A resultHandler receives the results after which a wait stays open. superseded is true if the next result has already arrived. An
// error cancels the wait.
type resultHandler func(response *anypb.Any, superseded bool) error

// awaitPushed is like await, but lets the server keep the wait open if pushed is not nil. It builds the request for each attempt,
// so that the request can name the last result.
func (w *waits) awaitPushed(ctx context.Context, namespace string, build func() (*anypb.Any, error), pushed resultHandler) (*anypb.Any, error) {
	w.pending.Add(1)
	defer w.pending.Add(-1)
	for n := 1; ; n++ {
		request, err := build()
		if err != nil {
			return nil, err
		}
		asked := time.Now()
		reply, err := w.ask(ctx, namespace, request, pushed)
		after, again := retryable(err)
		if errors.Is(err, errStreamUnknown) {
			if err, again = errNoStream, n < waitsTriesMax || !w.mayPoll(); !again {
				return nil, err
			}
		}
		if !again {
			return reply, err
		}
		w.quotaLog.waiting(err)
		if time.Since(asked) > awaitFor {
			n = 1 // a new failure, so reset the backoff
		}
		if after >= time.Hour || !pacing.Sleep(ctx, max(after, backoffFirst+backoff(n))) {
			return nil, err
		}
	}
}

// mayPoll reports whether a wait may fall back to a long poll while stream support is unknown, as it is after an outage. If there
// are many waits, only one at a time does. It detects the outage and finds a healthy endpoint for the others.
func (w *waits) mayPoll() bool {
	now, last := time.Now().UnixNano(), w.polledAt.Load()
	return w.pending.Load() <= waitsFew || time.Duration(now-last).Abs() > awaitFor && w.polledAt.CompareAndSwap(last, now)
}

// ask waits on the namespace's stream, without retries.
func (w *waits) ask(caller context.Context, namespace string, request *anypb.Any, pushed resultHandler) (*anypb.Any, error) {
	ctx, cancel := context.WithCancelCause(caller)
	defer cancel(nil)
	index, release := w.endpoints.bind(namespace, cancel)
	defer release()
	s, err := w.session(index)
	if err != nil {
		return nil, err
	}
	id, answered := s.begin(&flotillav1.Wait{Request: request, TraceParent: w.tracing.parent(ctx), Follow: pushed != nil})
	defer s.giveUp(id)
	result, err := s.last(ctx, answered, pushed)
	if err != nil || result.GetError() == nil {
		return result.GetAnswer(), err
	}
	if err = fromProto(result.GetError()); isNotLeader(err) {
		tracker := attemptTracker{all: w.endpoints, index: index}
		tracker.waits()
		tracker.ended(err)
		if w.check(caller, namespace, request); over(caller) {
			return nil, interrupted(context.Cause(caller), caller.Err(), false)
		}
	}
	return nil, err
}

// session returns an endpoint's session, starting one if needed.
func (w *waits) session(index int) (*waitSession, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed {
		return nil, unreachable(ErrClosed, false)
	}
	if s := w.sessions[index]; s != nil {
		return s, nil
	}
	ctx, cancel := context.WithCancel(context.Background()) //nolint:forbidigo // the stream outlives every call; close ends it
	stream, err := w.open(ctx, index)
	if err != nil {
		cancel()
		return nil, err
	}
	s := &waitSession{
		stream: stream, cancel: cancel, heard: true,
		pending: make(map[uint64]chan *flotillav1.WaitResult), changed: make(chan struct{}, 1),
	}
	w.sessions[index] = s
	w.done.Go(func() {
		err := s.run(ctx)
		w.mu.Lock()
		delete(w.sessions, index)
		if w.closed {
			err = unreachable(ErrClosed, false)
		}
		w.mu.Unlock()
		s.end(err)
	})
	return s, nil
}

// closeIfIdle ends an endpoint's session early, unless it has waits.
func (w *waits) closeIfIdle(index int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if s := w.sessions[index]; s != nil {
		s.unneeded.Store(true)
		s.wake()
	}
}

func (w *waits) close() {
	w.mu.Lock()
	w.closed = true
	for _, s := range w.sessions {
		s.cancel()
	}
	w.mu.Unlock()
	w.done.Wait()
}

// waitSession is the state of one stream.
type waitSession struct {
	stream   *waitStream
	cancel   context.CancelFunc
	unneeded atomic.Bool // see closeIfIdle

	mu      sync.Mutex
	lastID  uint64
	pending map[uint64]chan *flotillav1.WaitResult // nil when the session is over
	waits   []*flotillav1.Wait                     // to be sent
	cancels []uint64                               // to be sent
	heard   bool                                   // a response arrived since the last heartbeat
	changed chan struct{}                          // signaled when there is something to send
	err     error                                  // set before the pending channels are closed
}

// begin starts a wait. The channel is closed if the session ends first.
func (s *waitSession) begin(wait *flotillav1.Wait) (id uint64, answered <-chan *flotillav1.WaitResult) {
	capacity := 1
	if wait.GetFollow() {
		capacity = pushedMax
	}
	c := make(chan *flotillav1.WaitResult, capacity)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pending == nil {
		close(c)
		return 0, c
	}
	s.lastID++
	s.pending[s.lastID], wait.Id = c, s.lastID
	s.waits = append(s.waits, wait)
	s.wake()
	return s.lastID, c
}

// last returns the result that ends a wait, and passes those before it to pushed.
func (s *waitSession) last(ctx context.Context, answered <-chan *flotillav1.WaitResult, pushed resultHandler) (*flotillav1.WaitResult, error) {
	var next *flotillav1.WaitResult
	for {
		result := next
		if result == nil {
			select {
			case result = <-answered:
			case <-ctx.Done():
				if errors.Is(context.Cause(ctx), errRerouted) {
					return nil, unreachable(errRerouted, false)
				}
				return nil, interrupted(context.Cause(ctx), ctx.Err(), false)
			}
		}
		if result == nil {
			return nil, s.err
		}
		if !result.GetMore() {
			return result, nil
		}
		select {
		case next = <-answered:
		default:
			next = nil
		}
		if err := pushed(result.GetAnswer(), next.GetAnswer() != nil); err != nil {
			return nil, err
		}
	}
}

// giveUp cancels a wait, unless it has ended.
func (s *waitSession) giveUp(id uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cancelWait(id)
}

// cancelWait is giveUp for a caller that holds mu.
func (s *waitSession) cancelWait(id uint64) {
	if _, ok := s.pending[id]; ok {
		delete(s.pending, id)
		s.cancels = append(s.cancels, id)
		s.wake()
	}
}

func (s *waitSession) idle() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.pending) == 0
}

func (s *waitSession) wake() {
	select {
	case s.changed <- struct{}{}:
	default:
	}
}

// run serves the stream until it fails or becomes idle, and returns the cause.
func (s *waitSession) run(ctx context.Context) error {
	received := make(chan error, 1)
	go func() { received <- s.receive() }()
	err := s.send(ctx, received)
	_ = s.stream.CloseRequest() // the stream is being discarded
	s.cancel()
	broke := <-received
	_ = s.stream.CloseResponse()
	if errors.Is(err, errWaitsIdle) {
		return unreachable(err, false)
	}
	switch {
	case err != nil:
		err = unreachable(err, false)
	case errors.Is(broke, context.Canceled): // canceled locally after a failed send
		err = unreachable(errWaitsBroken, false)
	default:
		err = fromConnect(broke)
	}
	s.stream.tracker.all.support[s.stream.tracker.index].streams.Store(false) // probe stream support again
	s.stream.tracker.ended(err)
	var apiErr *Error
	if errors.As(err, &apiErr) && apiErr.Code == connect.CodeUnimplemented {
		return errNoStream
	}
	return err
}

// send sends waits, cancellations and heartbeats. It returns nil if the receiver has the stream's error.
func (s *waitSession) send(ctx context.Context, received chan error) error {
	sign := time.NewTicker(waitsHeartbeatEvery)
	defer sign.Stop()
	for quiet := time.Duration(0); ; {
		select {
		case <-s.changed:
			quiet = 0
			if s.unneeded.Swap(false) && s.idle() {
				return errWaitsIdle
			}
		case <-sign.C:
			quiet += waitsHeartbeatEvery
			switch alive, idle := s.checkHeartbeat(); {
			case !alive:
				return errWaitsSilent
			case idle && quiet >= waitsIdleMax:
				return errWaitsIdle
			}
			if err := s.stream.Send(&flotillav1.AwaitRequest{}); err != nil {
				return nil
			}
		case err := <-received:
			received <- err
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
		for message := s.next(); message != nil; message = s.next() {
			if err := s.stream.Send(message); err != nil {
				return nil
			}
		}
	}
}

// checkHeartbeat reports whether the server has responded since the last check, and whether no waits are pending.
func (s *waitSession) checkHeartbeat() (alive, idle bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	alive, s.heard = s.heard, false
	return alive, len(s.pending) == 0
}

// next returns the next message to send, or nil.
func (s *waitSession) next() *flotillav1.AwaitRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.waits) == 0 && len(s.cancels) == 0 {
		return nil
	}
	n := min(len(s.waits), waitsMessageMax)
	message := &flotillav1.AwaitRequest{Waits: s.waits[:n:n]}
	if s.waits = s.waits[n:]; len(s.waits) == 0 { // a cancellation must not overtake its wait
		message.CancelIds, s.waits, s.cancels = s.cancels, nil, nil
	}
	return message
}

// receive delivers results until the stream ends.
func (s *waitSession) receive() error {
	for {
		message, err := s.stream.Receive()
		if err != nil {
			return err
		}
		s.mu.Lock()
		s.heard = true
		for _, result := range message.GetResults() {
			c := s.pending[result.GetId()]
			switch {
			case c == nil:
				continue
			case !result.GetMore():
				delete(s.pending, result.GetId())
			case len(c) == cap(c)-1: // the caller is slow, so it waits again later, and gets the remaining changes as one
				result.More = false
				s.cancelWait(result.GetId())
			}
			c <- result
		}
		s.mu.Unlock()
	}
}

// end fails all pending waits, so that their callers retry.
func (s *waitSession) end(err error) {
	s.mu.Lock()
	left := s.pending
	s.pending, s.err = nil, err
	s.mu.Unlock()
	for _, c := range left {
		close(c)
	}
}
