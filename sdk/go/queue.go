package flotilla

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// Queue returns a handle on a queue of messages, which need not be there: it is with its first
// message. Keep the handle: what is sent and acknowledged by one at the same time travels
// together.
func (n *Namespace) Queue(name string) *Queue {
	q := &Queue{client: n.KV.client, namespace: n.Name, name: name}
	q.sending = gatherer[*sending]{client: q.client, run: q.sendAll, bytesMax: callBytesMax}
	q.acking = gatherer[*acking]{client: q.client, run: q.ackAll, bytesMax: callBytesMax}
	return q
}

// A Queue has messages, each of which is delivered at least once. Safe for concurrent use.
type Queue struct {
	client          *Client
	namespace, name string
	sending         gatherer[*sending]
	acking          gatherer[*acking]
}

// Name is the queue's name.
func (q *Queue) Name() string { return q.name }

// SendOptions says how to send a message.
type SendOptions struct {
	// Attributes are facts about the message: up to 32, and 16 KiB in all.
	Attributes map[string]string
	// Delay is for how long nobody receives the message, and At until when: up to 365
	// days. Only one of them may be set.
	Delay time.Duration
	At    time.Time
	// AfterLease is a lease at whose end the message is there, in the same commit: what a worker
	// leaves behind for others. See SendResult.Receipt.
	AfterLease int64
	// Priority is 0 to 9: a message comes before all that wait with a lower one.
	Priority int
	// Group is what the message belongs to, such as a customer: groups are served in turns, and in a
	// queue that is first in, first out each one's messages come one by one.
	Group string
	// DedupID makes messages with the same one a single message, for the time that the queue says.
	DedupID string
	// UniqueKey lets the queue have one message with it at a time, until what UniqueUntil says. Set both, or none. Who sends another
	// one gets the number of the first, and SendResult.Duplicate.
	UniqueKey   string
	UniqueUntil UniqueUntil
	// Fence refuses the message unless a lock is held.
	Fence *Fence
	// RequestID names the request, as PutOptions.RequestID does. It keeps nobody else's out: see
	// DedupID for that.
	RequestID string
}

// UniqueUntil is for how long a message keeps others with its UniqueKey out.
type UniqueUntil int

const (
	// UntilBegun is until somebody receives it, and again while it waits after it came back.
	UntilBegun = UniqueUntil(flotillav1.UniqueUntil_UNIQUE_UNTIL_BEGUN)
	// UntilDone is until it is acknowledged, a dead letter, or gone.
	UntilDone = UniqueUntil(flotillav1.UniqueUntil_UNIQUE_UNTIL_DONE)
)

func (o *SendOptions) message(body []byte) *flotillav1.NewMessage {
	m := &flotillav1.NewMessage{Body: body}
	if o == nil {
		return m
	}
	m.Attributes, m.Priority, m.Group, m.DedupId, m.AfterLease = o.Attributes, uint32(o.Priority), o.Group, o.DedupID, o.AfterLease
	m.UniqueKey, m.UniqueUntil = o.UniqueKey, flotillav1.UniqueUntil(o.UniqueUntil)
	if o.Delay != 0 {
		m.Delay = durationpb.New(o.Delay)
	}
	if !o.At.IsZero() {
		m.At = timestamppb.New(o.At)
	}
	return m
}

// trace has a message carry the context's trace.
func (c *Client) trace(ctx context.Context, m *flotillav1.NewMessage) {
	if c.cfg.Tracing == nil || c.cfg.Tracing.Inject == nil {
		return
	}
	attributes := maps.Clone(m.GetAttributes())
	if attributes == nil {
		attributes = make(map[string]string)
	}
	c.cfg.Tracing.Inject(ctx, attributes)
	m.Attributes = attributes
}

// SendResult is a message that was sent.
type SendResult struct {
	// ID is its number, greater than those of all messages before it in the namespace.
	ID uint64
	// Duplicate says that it had been sent before, under its DedupID, or that another one has its UniqueKey: ID is of that one, and
	// nothing was added.
	Duplicate bool
	// Receipt is that of a message with AfterLease: who acknowledges it takes the message back, by
	// Received or in a transaction.
	Receipt string
}

// Send sends a message. It is durable once Send returns.
//
//	_, err := ns.Queue("mails").Send(ctx, mail, nil)
//
// It returns ErrQuotaExceeded if the queue is full.
func (q *Queue) Send(ctx context.Context, body []byte, opts *SendOptions) (*SendResult, error) {
	message := opts.message(body)
	q.client.trace(ctx, message)
	if opts != nil && (opts.Fence != nil || opts.RequestID != "" || opts.AfterLease != 0) { // it goes alone
		results, err := q.send(ctx, &flotillav1.SendMessagesRequest{
			RequestId: opts.RequestID, Messages: []*flotillav1.NewMessage{message}, Fence: opts.Fence.proto(),
		})
		if err != nil {
			return nil, err
		}
		return sendResult(results[0])
	}
	one := &sending{message: message, done: make(chan struct{})}
	if err := q.sending.do(ctx, q.client.deadline(ctx), one, messageBytes(message), one.done); err != nil {
		return nil, err
	}
	if one.err != nil {
		return nil, one.err
	}
	return sendResult(one.result)
}

// NewMessage is a message that is sent together with others. Its Fence and RequestID are not used.
type NewMessage struct {
	Body []byte
	SendOptions
}

// SendAll sends up to 1,000 messages in one commit, and returns what became of each in their order:
// nil for one that was refused, which keeps no other out. The error tells why.
func (q *Queue) SendAll(ctx context.Context, messages ...NewMessage) ([]*SendResult, error) {
	req := &flotillav1.SendMessagesRequest{Messages: make([]*flotillav1.NewMessage, len(messages))}
	for i, m := range messages {
		req.Messages[i] = m.message(m.Body)
		q.client.trace(ctx, req.GetMessages()[i])
	}
	answers, err := q.send(ctx, req)
	if err != nil {
		return nil, err
	}
	results, errs := make([]*SendResult, len(messages)), make([]error, 0, len(messages))
	for i, answer := range answers {
		if results[i], err = sendResult(answer); err != nil {
			errs = append(errs, fmt.Errorf("message %d: %w", i, err))
		}
	}
	return results, errors.Join(errs...)
}

// messageBytes is about how much a message takes on its way.
func messageBytes(m *flotillav1.NewMessage) int {
	bytes := operationOverheadBytes + len(m.GetBody()) + len(m.GetGroup()) + len(m.GetDedupId()) + len(m.GetUniqueKey())
	for name, value := range m.GetAttributes() {
		bytes += len(name) + len(value) + operationOverheadBytes
	}
	return bytes
}

// sending is one message on its way.
type sending struct {
	message *flotillav1.NewMessage
	result  *flotillav1.SendResult
	err     error
	done    chan struct{} // closed once the two above are set
}

func sendResult(r *flotillav1.SendResult) (*SendResult, error) {
	if r.GetError() != nil {
		return nil, fromProto(r.GetError())
	}
	return &SendResult{ID: r.GetId(), Duplicate: r.GetDuplicate(), Receipt: r.GetReceipt()}, nil
}

func (q *Queue) sendAll(ctx context.Context, all []*sending) {
	req := &flotillav1.SendMessagesRequest{Messages: make([]*flotillav1.NewMessage, len(all))}
	for i, one := range all {
		req.Messages[i] = one.message
	}
	results, err := q.send(ctx, req)
	if inHalves(all, err, func(half []*sending) { q.sendAll(ctx, half) }) {
		return
	}
	for i, one := range all {
		if one.err = err; err == nil {
			one.result = results[i]
		}
		close(one.done)
	}
}

func (q *Queue) send(ctx context.Context, req *flotillav1.SendMessagesRequest) ([]*flotillav1.SendResult, error) {
	req.Namespace, req.Queue = q.namespace, q.name
	req.RequestId = q.client.ids.or(req.GetRequestId())
	response := &flotillav1.SendMessagesResponse{}
	err := q.client.operate(ctx, q.namespace, req, response)
	if err == nil && len(response.GetResults()) != len(req.GetMessages()) {
		err = &Error{Message: "the server did not answer for each message"}
	}
	return response.GetResults(), err
}

// ReceiveOptions says what to receive.
type ReceiveOptions struct {
	// Max is how many messages to receive at most: 1 to 100, default 1.
	Max int
	// Visibility is for how long nobody else gets them, up to 12 hours. Default what the queue says:
	// 30 s, unless it was set.
	Visibility time.Duration
	// Lease has them come back when it ends, however long their visibility is.
	Lease int64
}

func (o *ReceiveOptions) request(q *Queue) *flotillav1.ReceiveMessagesRequest {
	req := &flotillav1.ReceiveMessagesRequest{Namespace: q.namespace, Queue: q.name, Limit: 1}
	if o == nil {
		return req
	}
	req.Limit, req.Lease = uint32(max(1, o.Max)), o.Lease
	if o.Visibility != 0 {
		req.Visibility = durationpb.New(o.Visibility)
	}
	return req
}

// Receive receives messages, and waits for the first one for as long as the context lasts. Each
// must be acknowledged, or others receive it once its visibility is over: see Consume, which sees
// to that.
func (q *Queue) Receive(ctx context.Context, opts *ReceiveOptions) ([]*Message, error) {
	for {
		messages, err := q.TryReceive(ctx, opts)
		if err == nil && len(messages) == 0 {
			err = q.awaitMessages(ctx)
		}
		if err != nil || len(messages) > 0 {
			return messages, q.client.stopped(ctx, err)
		}
	}
}

// TryReceive is Receive without waiting: it returns none if there are none.
func (q *Queue) TryReceive(ctx context.Context, opts *ReceiveOptions) ([]*Message, error) {
	req := opts.request(q)
	req.RequestId = q.client.ids.next()
	asked := time.Now()
	response := &flotillav1.ReceiveMessagesResponse{}
	if err := q.client.operate(ctx, q.namespace, req, response); err != nil {
		return nil, err
	}
	messages := make([]*Message, len(response.GetMessages()))
	for i, m := range response.GetMessages() {
		messages[i] = q.message(m, asked)
	}
	return messages, nil
}

// awaitMessages returns once there may be something to receive.
func (q *Queue) awaitMessages(ctx context.Context) error {
	req := &flotillav1.AwaitMessagesRequest{Namespace: q.namespace, Queue: q.name}
	question, err := anypb.New(req)
	if err != nil {
		return err
	}
	if _, err := q.client.waits.await(ctx, question); !errors.Is(err, errNoStream) {
		return err
	}
	for ready := false; !ready; { // trying to receive from a queue that is not ready may cost an entry of the log
		wait := durationpb.New(awaitFor)
		err := q.client.persist(ctx, awaitMax, q.client.newLasting(false), func(ctx context.Context) error {
			req := &flotillav1.AwaitMessagesRequest{Namespace: q.namespace, Queue: q.name, Wait: wait}
			response, err := readAgain(ctx, q.client, req, q.client.queues.AwaitMessages)
			ready, wait = response.GetReady(), nil // after a failure, the next attempt shows at once that it works again
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}
