package flotilla

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"connectrpc.com/connect"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// renewalStream is the client side of LeaseService.KeepAliveStream.
type renewalStream interface {
	Send(request *flotillav1.KeepAliveStreamRequest) error
	Receive() (*flotillav1.KeepAliveStreamResponse, error)
	CloseRequest() error
	CloseResponse() error
	// ended reports a round's outcome to the stream's endpoint.
	ended(err error)
}

// placedStream is a stream to an endpoint.
type placedStream struct {
	*connect.BidiStreamForClientSimple[flotillav1.KeepAliveStreamRequest, flotillav1.KeepAliveStreamResponse]
	visitor visitor
}

func (s *placedStream) ended(err error) {
	if err != nil { // probe stream support again
		s.visitor.all.support[s.visitor.place].streams.Store(false)
	}
	s.visitor.ended(err)
}

// renewalCalls emulates a stream for one round, with a unary call per message.
type renewalCalls struct {
	keepAlive func(context.Context, *flotillav1.KeepAliveRequest) (*flotillav1.KeepAliveResponse, error)
	ctx       context.Context //nolint:containedctx // emulates the context of a stream
	waiting   []*flotillav1.KeepAliveRequest
	visitor   visitor
}

func (c *renewalCalls) Send(request *flotillav1.KeepAliveStreamRequest) error {
	c.waiting = append(c.waiting, request.GetKeepAlive())
	return nil
}

func (c *renewalCalls) Receive() (*flotillav1.KeepAliveStreamResponse, error) {
	request := c.waiting[0]
	c.waiting = c.waiting[1:]
	response, err := c.keepAlive(c.ctx, request)
	return &flotillav1.KeepAliveStreamResponse{KeepAlive: response}, err
}

func (c *renewalCalls) CloseRequest() error  { return nil }
func (c *renewalCalls) CloseResponse() error { return nil }
func (c *renewalCalls) ended(err error)      { c.visitor.ended(err) }

// streamsTo reports whether streams to an endpoint are known to work. If not, it starts a probe.
func (c *Client) streamsTo(place int) bool {
	support := &c.endpoints.support[place]
	if support.streams.Load() {
		return true
	}
	if held, again := support.held(); !held || again {
		c.pipelines[place].ask()
	}
	return false
}

// openRenewals opens a stream to the current endpoint. Until streams are known to work, it uses unary calls, so
// that a blocked stream cannot cost a lease.
func (c *Client) openRenewals(ctx context.Context) (renewalStream, error) {
	to := visitor{all: c.endpoints}
	to.visit(c.endpoints.present())
	if !c.streamsTo(to.place) {
		return &renewalCalls{keepAlive: c.leases.KeepAlive, ctx: ctx, visitor: to}, nil
	}
	stream, err := c.leases.KeepAliveStream(ctx)
	return &placedStream{BidiStreamForClientSimple: stream, visitor: to}, err
}

const (
	// roundTimeout is the timeout for sending a round, and for each response.
	roundTimeout = 5 * time.Second
	// roundMessagesMax is how many namespaces' leases are renewed in a round.
	roundMessagesMax = 1000
)

// A renewalSender sends renewals in rounds. It reuses one stream, and reopens it after a failure.
type renewer struct {
	open  func(context.Context) (renewalStream, error)
	begin chan []*Lease  // the leases for a round
	end   chan []renewal // the round's results

	stream renewalStream // nil if there is none
	cancel context.CancelFunc
}

// renewal is the result of renewing one lease.
type renewal struct {
	lease *Lease
	// sent is when the request was sent.
	sent time.Time
	// ttl is the new TTL, 0 if the lease is gone, or negative if there was no response for this lease.
	ttl time.Duration
	err error
}

const notAsked time.Duration = -1

func newRenewer(open func(context.Context) (renewalStream, error)) *renewer {
	return &renewer{open: open, begin: make(chan []*Lease, 1), end: make(chan []renewal, 1)}
}

func (r *renewer) run(ctx context.Context) {
	defer r.hangUp()
	for {
		select {
		case <-ctx.Done():
			return
		case leases := <-r.begin:
			r.end <- r.round(ctx, leases)
		}
	}
}

// round renews leases once.
func (r *renewer) round(ctx context.Context, leases []*Lease) []renewal {
	messages := messagesOf(leases)
	outcomes := make([]renewal, 0, len(leases))
	sent := time.Now()
	err := r.ask(ctx, messages)
	answered := 0
	for err == nil && answered < min(len(messages), roundMessagesMax) {
		if outcomes, err = r.hear(messages[answered], sent, outcomes); err == nil {
			answered++
		}
	}
	if err == nil {
		r.stream.ended(nil)
		if _, calls := r.stream.(*renewalCalls); calls {
			r.hangUp() // the next round may be able to use a stream
		}
		return appendUnanswered(outcomes, messages[answered:], sent, nil)
	}
	var told *Error
	if r.stream != nil && ctx.Err() == nil {
		judged := err
		if errors.As(err, &told) && told.Code == connect.CodeCanceled {
			judged = interrupted(context.DeadlineExceeded, context.DeadlineExceeded, true) // roundTimeout canceled it
		}
		r.stream.ended(judged)
	}
	r.hangUp()
	if answered < len(messages) && errors.As(err, &told) && told.Reason != flotillav1.Reason_REASON_UNSPECIFIED {
		// The server rejected only this message, so retry the others immediately.
		outcomes = appendUnanswered(outcomes, messages[answered:answered+1], sent, err)
		return appendUnanswered(outcomes, messages[answered+1:], sent, nil)
	}
	return appendUnanswered(outcomes, messages[answered:], sent, err)
}

func appendUnanswered(outcomes []renewal, messages [][]*Lease, sent time.Time, err error) []renewal {
	for _, message := range messages {
		for _, l := range message {
			outcomes = append(outcomes, renewal{lease: l, sent: sent, ttl: notAsked, err: err})
		}
	}
	return outcomes
}

// messagesOf groups leases by namespace. Groups that failed before go last, because an error closes the stream.
func messagesOf(leases []*Lease) [][]*Lease {
	byNamespace := make(map[string][]*Lease)
	for _, l := range leases {
		byNamespace[l.leases.namespace] = append(byNamespace[l.leases.namespace], l)
	}
	var messages [][]*Lease
	for _, of := range byNamespace {
		// The server writes them in this order.
		slices.SortFunc(of, func(a, b *Lease) int { return cmp.Compare(a.id, b.id) })
		messages = slices.AppendSeq(messages, slices.Chunk(of, keepAliveIDsMax))
	}
	slices.SortFunc(messages, func(a, b []*Lease) int {
		return cmp.Compare(a[0].keeping.failures, b[0].keeping.failures)
	})
	return messages
}

// ask sends the messages of a round.
func (r *renewer) ask(ctx context.Context, messages [][]*Lease) error {
	if r.stream == nil {
		ctx, cancel := context.WithCancel(ctx)
		stream, err := r.open(ctx)
		if err != nil {
			cancel()
			return fromConnect(err)
		}
		r.stream, r.cancel = stream, cancel
	}
	defer r.limit()()
	for i, message := range messages {
		if i == roundMessagesMax {
			break
		}
		req := &flotillav1.KeepAliveRequest{Namespace: message[0].leases.namespace, Ids: make([]int64, len(message))}
		for i, l := range message {
			req.Ids[i] = l.id
		}
		if err := r.stream.Send(&flotillav1.KeepAliveStreamRequest{KeepAlive: req}); err != nil {
			break // Receive will return the cause
		}
	}
	return nil
}

// hear reads the response to a message.
func (r *renewer) hear(message []*Lease, sent time.Time, outcomes []renewal) ([]renewal, error) {
	defer r.limit()()
	response, err := r.stream.Receive()
	if err != nil {
		return outcomes, fromConnect(err)
	}
	kept := response.GetKeepAlive().GetLeases()
	if len(kept) != len(message) {
		return outcomes, unreachable(fmt.Errorf("received %d results for %d renewals", len(kept), len(message)), false)
	}
	for i, l := range message {
		outcomes = append(outcomes, renewal{lease: l, sent: sent, ttl: max(0, kept[i].GetTtl().AsDuration())})
	}
	return outcomes, nil
}

// limit aborts the stream after roundTimeout, unless the returned function is called.
func (r *renewer) limit() (callOff func()) {
	stream, cancel := r.stream, r.cancel
	timer := time.AfterFunc(roundTimeout, func() {
		cancel()
		_ = stream.CloseRequest() // HTTP/2 checks the context only after the request body is closed.
	})
	return func() { timer.Stop() }
}

func (r *renewer) hangUp() {
	if r.stream == nil {
		return
	}
	r.cancel()
	_, _ = r.stream.CloseRequest(), r.stream.CloseResponse() // the stream is being discarded
	r.stream, r.cancel = nil, nil
}
