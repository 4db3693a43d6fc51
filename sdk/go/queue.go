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

// Queue returns a handle to a queue, which is created on first use. Reuse the handle, because it batches
// concurrent sends and acknowledgements.
func (n *Namespace) Queue(name string) *Queue {
	q := &Queue{client: n.KV.client, namespace: n.Name, name: name}
	q.sending = batcher[*sending]{client: q.client, run: q.sendAll, bytesMax: callBytesMax}
	q.acking = batcher[*acking]{client: q.client, run: q.ackAll, bytesMax: callBytesMax}
	return q
}

// A Queue delivers each message at least once. It is safe for concurrent use.
type Queue struct {
	client          *Client
	namespace, name string
	sending         batcher[*sending]
	acking          batcher[*acking]
}

// Name returns the queue's name.
func (q *Queue) Name() string { return q.name }

// SendOptions configures Queue.Send.
type SendOptions struct {
	// Attributes holds up to 32 key-value pairs, 16 KiB in total.
	Attributes map[string]string
	// Delay or At postpones delivery by up to 365 days. Set at most one of them.
	Delay time.Duration
	At    time.Time
	// AfterLease holds the message until this lease ends, and makes it available in the same commit. See
	// SendResult.Receipt. With the lease of a key that has a TTL, the message follows changes to that TTL. If the TTL
	// is removed, the message waits until the key is deleted.
	AfterLease int64
	// Priority ranges from 0 to 9. Higher priorities are delivered first.
	Priority int
	// Group is the message group ID, such as a customer. Groups are served fairly. A FIFO queue delivers each
	// group's messages one at a time.
	Group string
	// DedupID discards later messages with the same ID within the queue's deduplication window.
	DedupID string
	// UniqueKey allows only one message with this key in the queue, for the period set by UniqueUntil. Set both or
	// neither. Sending a duplicate returns the original's ID, with SendResult.Duplicate set.
	UniqueKey   string
	UniqueUntil UniqueUntil
	// Replace debounces: it cancels the waiting message with the same UniqueKey, so that Delay starts again. A message
	// in flight is not replaced. UniqueUntil defaults to UntilBegun. It also requires the queue-receive permission.
	Replace bool
	// MaxWait, with Replace, ends the delay at most this long after the first of the replaced messages was sent.
	MaxWait time.Duration
	// Fence, if set, rejects the request unless the lock is still held.
	Fence *Fence
	// RequestID is an idempotency key, as in PutOptions. To deduplicate across senders, use DedupID.
	RequestID string
}

// UniqueUntil sets how long a message blocks others with the same UniqueKey.
type UniqueUntil int

const (
	// UntilBegun blocks duplicates while the message is waiting for delivery or redelivery.
	UntilBegun = UniqueUntil(flotillav1.UniqueUntil_UNIQUE_UNTIL_BEGUN)
	// UntilDone blocks duplicates until the message is acknowledged, dead-lettered or deleted.
	UntilDone = UniqueUntil(flotillav1.UniqueUntil_UNIQUE_UNTIL_DONE)
)

func (o *SendOptions) message(body []byte) *flotillav1.NewMessage {
	m := &flotillav1.NewMessage{Body: body}
	if o == nil {
		return m
	}
	m.Attributes, m.Priority, m.Group, m.DedupId, m.AfterLease = o.Attributes, uint32(o.Priority), o.Group, o.DedupID, o.AfterLease
	m.UniqueKey, m.UniqueUntil = o.UniqueKey, flotillav1.UniqueUntil(o.UniqueUntil)
	if m.Replace = o.Replace; o.Replace && o.UniqueUntil == 0 {
		m.UniqueUntil = flotillav1.UniqueUntil_UNIQUE_UNTIL_BEGUN
	}
	if o.MaxWait != 0 {
		m.MaxWait = durationpb.New(o.MaxWait)
	}
	if o.Delay != 0 {
		m.Delay = durationpb.New(o.Delay)
	}
	if !o.At.IsZero() {
		m.At = timestamppb.New(o.At)
	}
	return m
}

// trace injects the trace context into a message.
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

// SendResult is the result of sending a message.
type SendResult struct {
	// ID is the message ID, which is higher than all earlier IDs in the namespace.
	ID uint64
	// Duplicate is true if the message was discarded because of DedupID or UniqueKey. ID is then the original's.
	Duplicate bool
	// Receipt is set with AfterLease. To withdraw the message, ack it through Queue.Received or a transaction.
	Receipt string
	// Handle is set if the queue tracks jobs. A duplicate has it only if its content equals the original's.
	Handle JobHandle
}

// Send sends a message. It is durable once Send returns.
//
//	_, err := ns.Queue("mails").Send(ctx, mail, nil)
//
// It returns ErrQuotaExceeded if the queue is full.
func (q *Queue) Send(ctx context.Context, body []byte, opts *SendOptions) (*SendResult, error) {
	message := opts.message(body)
	q.client.trace(ctx, message)
	if opts != nil && (opts.Fence != nil || opts.RequestID != "" || opts.AfterLease != 0 || opts.Replace || opts.MaxWait != 0) { // cannot be batched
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

// NewMessage is a message for SendAll. Its Fence and RequestID are ignored.
type NewMessage struct {
	Body []byte
	SendOptions
}

// SendAll sends up to 1,000 messages in one commit and returns their results in order. If a message is
// rejected, its result is nil and the error gives the cause, but the others are still sent.
func (q *Queue) SendAll(ctx context.Context, messages ...NewMessage) ([]*SendResult, error) {
	req := &flotillav1.SendMessagesRequest{Messages: make([]*flotillav1.NewMessage, len(messages))}
	for i, m := range messages {
		req.Messages[i] = m.message(m.Body)
		q.client.trace(ctx, req.GetMessages()[i])
	}
	responses, err := q.send(ctx, req)
	if err != nil {
		return nil, err
	}
	results, errs := make([]*SendResult, len(messages)), make([]error, 0, len(messages))
	for i, reply := range responses {
		if results[i], err = sendResult(reply); err != nil {
			errs = append(errs, fmt.Errorf("message %d: %w", i, err))
		}
	}
	return results, errors.Join(errs...)
}

// messageBytes estimates a message's encoded size.
func messageBytes(m *flotillav1.NewMessage) int {
	bytes := operationOverheadBytes + len(m.GetBody()) + len(m.GetGroup()) + len(m.GetDedupId()) + len(m.GetUniqueKey())
	for name, value := range m.GetAttributes() {
		bytes += len(name) + len(value) + operationOverheadBytes
	}
	return bytes
}

// sending is a pending send.
type sending struct {
	message *flotillav1.NewMessage
	result  *flotillav1.SendResult
	err     error
	done    chan struct{} // closed once result and err are set
}

func sendResult(r *flotillav1.SendResult) (*SendResult, error) {
	if r.GetError() != nil {
		return nil, fromProto(r.GetError())
	}
	return &SendResult{ID: r.GetId(), Duplicate: r.GetDuplicate(), Receipt: r.GetReceipt(), Handle: JobHandle(r.GetHandle())}, nil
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
		err = &Error{Message: "the server did not return a result for each message"}
	}
	return response.GetResults(), err
}

// ReceiveOptions configures Queue.Receive and Queue.TryReceive.
type ReceiveOptions struct {
	// Max is the maximum number of messages, from 1 (the default) to 100.
	Max int
	// Visibility is the visibility timeout, up to 12 hours. It defaults to the queue's setting, normally 30 s.
	Visibility time.Duration
	// Lease, if set, returns the messages to the queue when it ends, regardless of the visibility timeout.
	Lease int64
}

func (o *ReceiveOptions) request(q *Queue) *flotillav1.ReceiveMessagesRequest {
	req := &flotillav1.ReceiveMessagesRequest{Namespace: q.namespace, RequestId: q.client.ids.next(), Queue: q.name, Limit: 1}
	if o == nil {
		return req
	}
	req.Limit, req.Lease = uint32(max(1, o.Max)), o.Lease
	if o.Visibility != 0 {
		req.Visibility = durationpb.New(o.Visibility)
	}
	return req
}

// Receive blocks until at least one message is available or ctx is done. Acknowledge each message within the
// visibility timeout, or it is redelivered. Consume does this for you.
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

// TryReceive is like Receive, but returns immediately if no messages are available.
func (q *Queue) TryReceive(ctx context.Context, opts *ReceiveOptions) ([]*Message, error) {
	asked := time.Now()
	response, err := q.receive(ctx, opts.request(q))
	if err != nil {
		return nil, err
	}
	return q.messages(response, asked, orZero(opts).Visibility), nil
}

func (q *Queue) receive(ctx context.Context, req *flotillav1.ReceiveMessagesRequest) (*flotillav1.ReceiveMessagesResponse, error) {
	response := &flotillav1.ReceiveMessagesResponse{}
	return response, q.client.operate(ctx, q.namespace, req, response)
}

// messages converts the messages of a response, whose visibility timeout did not start before asked.
func (q *Queue) messages(response *flotillav1.ReceiveMessagesResponse, asked time.Time, visibility time.Duration) []*Message {
	messages := make([]*Message, len(response.GetMessages()))
	for i, m := range response.GetMessages() {
		messages[i] = q.message(m, asked)
		messages[i].attempt = newJobAttempt(m.GetTracked(), visibility)
		if messages[i].AttemptTimeout > 0 {
			messages[i].arrived = time.Now()
		}
	}
	return messages
}

// awaitMessages blocks until a message may be available.
func (q *Queue) awaitMessages(ctx context.Context) error {
	req := &flotillav1.AwaitMessagesRequest{Namespace: q.namespace, Queue: q.name}
	waitRequest, err := anypb.New(req)
	if err != nil {
		return err
	}
	if _, err := q.client.waits.await(ctx, q.namespace, waitRequest); !errors.Is(err, errNoStream) {
		return err
	}
	for ready := false; !ready; { // even an empty receive can cost a log entry
		wait := durationpb.New(awaitFor)
		err := q.client.persist(ctx, awaitMax, q.client.newRetryLoop(false), func(ctx context.Context) error {
			req := &flotillav1.AwaitMessagesRequest{Namespace: q.namespace, Queue: q.name, Wait: wait}
			response, err := readWithRetry(ctx, q.client, req, q.client.queues.AwaitMessages)
			ready, wait = response.GetReady(), nil // after a failure, detect recovery immediately
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}
