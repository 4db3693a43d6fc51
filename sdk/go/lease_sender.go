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

// endpointStream is a stream to an endpoint.
type endpointStream struct {
	*connect.BidiStreamForClientSimple[flotillav1.KeepAliveStreamRequest, flotillav1.KeepAliveStreamResponse]
	tracker attemptTracker
}

func (s *endpointStream) ended(err error) {
	if err != nil { // probe stream support again
		s.tracker.all.support[s.tracker.index].streams.Store(false)
	}
	s.tracker.ended(err)
}

// isLeft reports whether the client's watches and waits have moved to another endpoint. The renewals follow them, so that the client
// needs only one connection.
func (s *endpointStream) isLeft(messages [][]*Lease) bool {
	if to, moved := s.tracker.all.detourOf(messages); moved {
		return to != s.tracker.index
	}
	return s.tracker.all.hasLeft(s.tracker.index)
}

// renewalCalls emulates a stream for one round, with a unary call per message.
type renewalCalls struct {
	keepAlive func(context.Context, *flotillav1.KeepAliveRequest) (*flotillav1.KeepAliveResponse, error)
	ctx       context.Context //nolint:containedctx // emulates the context of a stream
	waiting   []*flotillav1.KeepAliveRequest
	tracker   attemptTracker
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
func (c *renewalCalls) ended(err error)      { c.tracker.ended(err) }

// streamsTo reports whether streams to an endpoint are known to work. If not, it starts a probe.
func (c *Client) streamsTo(index int) bool {
	support := &c.endpoints.support[index]
	if support.streams.Load() {
		return true
	}
	if held, again := support.blocked(); !held || again {
		c.pipelines[index].probe()
	}
	return false
}

// A renewalOpener opens a stream for a round of renewals.
type renewalOpener func(ctx context.Context, messages [][]*Lease) (renewalStream, error)

// detourOf returns the endpoint to which the namespaces of all messages have been moved, if there is one.
func (e *endpoints) detourOf(messages [][]*Lease) (index int, ok bool) {
	detours := e.known.Load().detours
	for n, message := range messages {
		to, moved := detours[cmp.Or(message[0].leases.namespace, defaultNamespace)]
		if !moved || n > 0 && to != index {
			return 0, false
		}
		index = to
	}
	return index, len(messages) > 0
}

// openRenewals is a renewalOpener. It uses the current endpoint, unless all leases have the same detour. Until streams are known to work,
// it uses unary calls, so that a blocked stream cannot cost a lease.
func (c *Client) openRenewals(ctx context.Context, messages [][]*Lease) (renewalStream, error) {
	to := attemptTracker{all: c.endpoints}
	index, moved := c.endpoints.detourOf(messages)
	if !moved {
		index = c.endpoints.current()
	}
	to.start(index)
	ctx = withEndpoint(ctx, to.index)
	if !c.streamsTo(to.index) {
		return &renewalCalls{keepAlive: c.leases.KeepAlive, ctx: ctx, tracker: to}, nil
	}
	stream, err := c.leases.KeepAliveStream(ctx)
	return &endpointStream{BidiStreamForClientSimple: stream, tracker: to}, err
}

const (
	// roundTimeout is the timeout for sending a round, and for each response. The server gives up after the same time.
	roundTimeout = 10 * time.Second
	// roundMessagesMax is how many namespaces' leases are renewed in a round.
	roundMessagesMax = 1000
)

// A renewalSender sends renewals in rounds. It reuses one stream, and reopens it after a failure.
type renewalSender struct {
	open  renewalOpener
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

func newRenewalSender(open renewalOpener) *renewalSender {
	return &renewalSender{open: open, begin: make(chan []*Lease, 1), end: make(chan []renewal, 1)}
}

func (r *renewalSender) run(ctx context.Context) {
	defer r.closeStream()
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
func (r *renewalSender) round(ctx context.Context, leases []*Lease) []renewal {
	messages := messagesOf(leases)
	outcomes := make([]renewal, 0, len(leases))
	sent := time.Now()
	err := r.send(ctx, messages)
	answered := 0
	for err == nil && answered < min(len(messages), roundMessagesMax) {
		if outcomes, err = r.receive(messages[answered], sent, outcomes); err == nil {
			answered++
		}
	}
	if err == nil {
		r.stream.ended(nil)
		switch s := r.stream.(type) {
		case *renewalCalls:
			r.closeStream() // the next round may be able to use a stream
		case *endpointStream:
			if s.isLeft(messages) {
				r.closeStream()
			}
		}
		return appendUnanswered(outcomes, messages[answered:], sent, nil)
	}
	var apiErr *Error
	if r.stream != nil && ctx.Err() == nil {
		judged := err
		if errors.As(err, &apiErr) && apiErr.Code == connect.CodeCanceled {
			judged = interrupted(context.DeadlineExceeded, context.DeadlineExceeded, true) // roundTimeout canceled it
		}
		r.stream.ended(judged)
	}
	r.closeStream()
	if answered < len(messages) && errors.As(err, &apiErr) && apiErr.Reason != flotillav1.Reason_REASON_UNSPECIFIED {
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
		return cmp.Compare(a[0].renewal.failures, b[0].renewal.failures)
	})
	return messages
}

func keepAliveOf(message []*Lease) *flotillav1.KeepAliveRequest {
	req := &flotillav1.KeepAliveRequest{Namespace: message[0].leases.namespace, Ids: make([]int64, len(message))}
	for i, l := range message {
		req.Ids[i] = l.id
	}
	return req
}

// send sends the messages of a round.
func (r *renewalSender) send(ctx context.Context, messages [][]*Lease) error {
	if r.stream == nil {
		ctx, cancel := context.WithCancel(ctx)
		stream, err := r.open(ctx, messages)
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
		if err := r.stream.Send(&flotillav1.KeepAliveStreamRequest{KeepAlive: keepAliveOf(message)}); err != nil {
			break // Receive will return the cause
		}
	}
	return nil
}

// receive reads the response to a message.
func (r *renewalSender) receive(message []*Lease, sent time.Time, outcomes []renewal) ([]renewal, error) {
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
func (r *renewalSender) limit() (callOff func()) {
	stream, cancel := r.stream, r.cancel
	timer := time.AfterFunc(roundTimeout, func() {
		cancel()
		_ = stream.CloseRequest() // HTTP/2 checks the context only after the request body is closed.
	})
	return func() { timer.Stop() }
}

func (r *renewalSender) closeStream() {
	if r.stream == nil {
		return
	}
	r.cancel()
	_, _ = r.stream.CloseRequest(), r.stream.CloseResponse() // the stream is being discarded
	r.stream, r.cancel = nil, nil
}
