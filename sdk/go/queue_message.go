package flotilla

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// Message is a message from a queue.
type Message struct {
	// ID is the message ID.
	ID uint64
	// Body, Attributes, Priority and Group are set by the sender.
	Body       []byte
	Attributes map[string]string
	Priority   int
	Group      string
	// Deliveries is the delivery count, starting at 1.
	Deliveries int
	// SentAt is when it was sent.
	SentAt time.Time
	// DeadFrom is a dead letter's source queue.
	DeadFrom string
	// Reason is why the message was last returned or dead-lettered. DeadDeliveries is a dead letter's delivery
	// count in its source queue.
	Reason         string
	DeadDeliveries int
	// ScheduleUnverified is true if the flotilla-schedule attribute of a received or peeked message was set by its
	// sender, not by a schedule. For a pushed message, use Push.Schedule.
	ScheduleUnverified bool
	// Tracked is true if the message is tracked as a job, so that it can have progress and a result.
	Tracked bool
	// AttemptTimeout is the time limit of this delivery, or 0. See QueueSettings.AttemptTimeout.
	AttemptTimeout time.Duration
	// Receipt identifies this delivery. It is empty for a peeked message.
	Receipt string
	// Push is set if the message was delivered to a push target. Ack, Nack and Extend then fail, but OpAck works.
	Push *PushInfo

	queue *Queue // nil for a message from Jobs.Do, and without a client for a pushed message
	// settled is true once this process has acked or nacked the message.
	settled *atomic.Bool
	// asked is when the receive was sent, which is before the visibility timeout started.
	asked time.Time
	// arrived is when the response arrived. It is set only with AttemptTimeout.
	arrived time.Time
	// attempt is nil for a message that is known to be untracked.
	attempt *jobAttempt
}

func (q *Queue) message(m *flotillav1.Message, asked time.Time) *Message {
	return &Message{
		ID: m.GetId(), Body: m.GetBody(), Attributes: m.GetAttributes(), Priority: int(m.GetPriority()), Group: m.GetGroup(),
		Deliveries: int(m.GetDeliveries()), SentAt: m.GetSentAt().AsTime(), DeadFrom: m.GetDeadFrom(), Receipt: m.GetReceipt(),
		Reason: m.GetReason(), DeadDeliveries: int(m.GetDeadDeliveries()), ScheduleUnverified: m.GetScheduleUnverified(),
		Tracked: m.GetTracked(), AttemptTimeout: m.GetAttemptTimeout().AsDuration(), queue: q, asked: asked, settled: new(atomic.Bool),
	}
}

// Received returns a Message for a receipt from another process, so that you can ack, nack or extend it.
func (q *Queue) Received(receipt string) *Message {
	return &Message{Receipt: receipt, queue: q, settled: new(atomic.Bool), attempt: newJobAttempt(true, visibilityUnknown)}
}

// Ack acknowledges the message, which deletes it. It retries through outages until ctx is done. It returns
// ErrReceiptStale if the visibility timeout has expired, in which case the message may be processed twice.
func (m *Message) Ack(ctx context.Context) error {
	if m.queue == nil {
		m.settle(nil)
		return nil
	}
	if m.Push != nil {
		return pushedMessageError()
	}
	one := &acking{receipt: m.Receipt, result: m.result(), done: make(chan struct{})}
	if err := m.queue.acking.do(ctx, m.queue.client.deadline(ctx), one, len(m.Receipt)+len(one.result)+operationOverheadBytes, one.done); err != nil {
		return err
	}
	m.settle(one.err)
	return one.err
}

// settle records the outcome of an ack or nack.
func (m *Message) settle(err error) {
	if err == nil {
		m.settled.Store(true)
	}
}

// acking is a pending acknowledgement.
type acking struct {
	receipt string
	result  []byte
	err     error
	done    chan struct{} // closed once err is set
}

func (q *Queue) ackAll(ctx context.Context, all []*acking) {
	req := &flotillav1.AckMessagesRequest{Namespace: q.namespace, RequestId: q.client.ids.next(), Queue: q.name, Receipts: make([]string, len(all))}
	for i, one := range all {
		req.Receipts[i] = one.receipt
		if len(one.result) > 0 {
			if req.Results == nil {
				req.Results = make([][]byte, len(all))
			}
			req.Results[i] = one.result
		}
	}
	response := &flotillav1.AckMessagesResponse{}
	err := q.client.operate(ctx, q.namespace, req, response)
	if inHalves(all, err, func(half []*acking) { q.ackAll(ctx, half) }) {
		return
	}
	for i, one := range all {
		if one.err = err; err == nil {
			one.err = resultError(response.GetResults(), i)
		}
		close(one.done)
	}
}

// resultError returns the error for receipt i, if any.
func resultError(results []*flotillav1.ReceiptResult, i int) error {
	if i >= len(results) {
		return &Error{Message: "the server did not return a result for each receipt"}
	}
	if apiErr := results[i].GetError(); apiErr != nil {
		return fromProto(apiErr)
	}
	return nil
}

// Nack returns the message to the queue for redelivery after delay.
func (m *Message) Nack(ctx context.Context, delay time.Duration) error {
	return m.NackWith(ctx, &NackOptions{Delay: delay})
}

// Return makes the message available again immediately, without counting the delivery. Use it when you must
// stop before the work is done, such as during a deployment.
func (m *Message) Return(ctx context.Context) error {
	return m.NackWith(ctx, &NackOptions{Untried: true})
}

// NackOptions configures Message.NackWith.
type NackOptions struct {
	// Delay is the time until redelivery.
	Delay time.Duration
	// Reason is a human-readable explanation. Above 1 KiB, its beginning and its end are kept. See Message.Reason.
	Reason string
	// DeadLetter immediately moves the message to QueueSettings.DeadLetterQueue, or to QUEUE/dead if that is not
	// set.
	DeadLetter bool
	// Untried excludes this delivery from the delivery count.
	Untried bool
}

// reasonBytesMax is how much of a reason is sent.
const reasonBytesMax = 1 << 10

// shortReason removes the middle of a long reason. A panic names its cause first, and a wrapped error or a traceback names it last.
func shortReason(reason string) string {
	const ellipsis = "…"
	if reason = strings.ToValidUTF8(reason, ""); len(reason) <= reasonBytesMax {
		return reason
	}
	half := (reasonBytesMax - len(ellipsis)) / 2
	return strings.ToValidUTF8(reason[:half], "") + ellipsis + strings.ToValidUTF8(reason[len(reason)-half:], "")
}

// NackWith is like Nack, with more options:
//
//	err := m.NackWith(ctx, &flotilla.NackOptions{DeadLetter: true, Reason: "there is no such address"})
func (m *Message) NackWith(ctx context.Context, opts *NackOptions) error {
	if m.queue == nil {
		m.settle(nil)
		return nil
	}
	if m.Push != nil {
		return pushedMessageError()
	}
	opts = orZero(opts)
	req := &flotillav1.NackMessagesRequest{
		Namespace: m.queue.namespace, RequestId: m.queue.client.ids.next(), Queue: m.queue.name, Receipts: []string{m.Receipt},
		Untried: opts.Untried, Reason: shortReason(opts.Reason), DeadLetter: opts.DeadLetter,
	}
	if opts.Delay != 0 {
		req.Delay = durationpb.New(opts.Delay)
	}
	response := &flotillav1.NackMessagesResponse{}
	err := m.queue.client.operate(ctx, m.queue.namespace, req, response)
	if err == nil {
		err = resultError(response.GetResults(), 0)
	}
	m.settle(err)
	return err
}

// Extend sets a new visibility timeout, measured from now. Pass 0 to use the queue's setting.
func (m *Message) Extend(ctx context.Context, visibility time.Duration) error {
	if m.queue == nil {
		return nil
	}
	if m.Push != nil {
		return pushedMessageError()
	}
	errs, err := m.queue.extend(ctx, []string{m.Receipt}, visibility)
	if err != nil {
		return err
	}
	if m.attempt != nil {
		m.attempt.visibility.Store(int64(visibility))
	}
	return errs[0]
}

func (q *Queue) extend(ctx context.Context, receipts []string, visibility time.Duration, progress ...[]byte) ([]error, error) {
	req := &flotillav1.ExtendMessagesRequest{Namespace: q.namespace, RequestId: q.client.ids.next(), Queue: q.name, Receipts: receipts, Progress: progress}
	if visibility != 0 {
		req.Visibility = durationpb.New(visibility)
	}
	response := &flotillav1.ExtendMessagesResponse{}
	if err := q.client.operate(ctx, q.namespace, req, response); err != nil {
		return nil, err
	}
	errs := make([]error, len(receipts))
	for i := range errs {
		errs[i] = resultError(response.GetResults(), i)
	}
	return errs, nil
}
