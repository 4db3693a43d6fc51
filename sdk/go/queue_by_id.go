package flotilla

import (
	"context"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

var (
	// ErrMessageNotFound means that the queue has no message with this ID.
	ErrMessageNotFound = reason(flotillav1.Reason_REASON_MESSAGE_NOT_FOUND)
	// ErrMessageInFlight means that the message is in flight, so it can only be changed with its receipt.
	ErrMessageInFlight = reason(flotillav1.Reason_REASON_MESSAGE_IN_FLIGHT)
)

// MessageState is the state of a message in a queue.
type MessageState int

const (
	// MessageReady means that the message is available for delivery.
	MessageReady = MessageState(flotillav1.MessageState_MESSAGE_STATE_READY)
	// MessageDelayed means that the message is waiting for its delivery time.
	MessageDelayed = MessageState(flotillav1.MessageState_MESSAGE_STATE_DELAYED)
	// MessageInFlight means that the message is waiting for an acknowledgement, or for a lease to end.
	MessageInFlight = MessageState(flotillav1.MessageState_MESSAGE_STATE_IN_FLIGHT)
)

// String returns the state's name.
func (s MessageState) String() string {
	switch s {
	case MessageReady:
		return "ready"
	case MessageDelayed:
		return "delayed"
	case MessageInFlight:
		return "in flight"
	}
	return "unknown"
}

// MessageInfo describes a message and its state.
type MessageInfo struct {
	Message
	// State is the message's state. DueAt is when a delayed message becomes available.
	State MessageState
	DueAt time.Time
}

// Message looks up a message by the ID from Send, or returns ErrMessageNotFound. Like Cancel, Reschedule and
// RedriveMessage, it scans the queue unless the message is tracked, so it is slower on long queues.
func (q *Queue) Message(ctx context.Context, id uint64) (*MessageInfo, error) {
	response, err := readWithRetry(ctx, q.client, &flotillav1.GetMessageRequest{Namespace: q.namespace, Queue: q.name, Id: id}, q.client.queues.GetMessage)
	if err != nil {
		return nil, err
	}
	if response.GetMessage() == nil {
		return nil, &Error{
			Code: connect.CodeNotFound, Reason: flotillav1.Reason_REASON_MESSAGE_NOT_FOUND,
			Message: "the queue has no message with this ID",
		}
	}
	info := &MessageInfo{Message: *q.message(response.GetMessage(), time.Time{}), State: MessageState(response.GetState())}
	if response.GetDueAt() != nil {
		info.DueAt = response.GetDueAt().AsTime()
	}
	return info, nil
}

// Cancel deletes a message. Like Reschedule and RedriveMessage, it returns ErrMessageInFlight if the message is
// in flight. To cancel a running job, use CancelJob.
func (q *Queue) Cancel(ctx context.Context, id uint64) error {
	req := &flotillav1.CancelMessageRequest{Namespace: q.namespace, RequestId: q.client.ids.next(), Queue: q.name, Id: id}
	_, err := callWithRetry(ctx, q.client, req, q.client.queues.CancelMessage)
	return err
}

// RescheduleOptions sets a delivery time, either as a delay from now or as a time. Set at most one field.
type RescheduleOptions struct {
	Delay time.Duration
	At    time.Time
}

// Reschedule changes a message's delivery time. With nil options, the message is available immediately.
func (q *Queue) Reschedule(ctx context.Context, id uint64, opts *RescheduleOptions) error {
	req := &flotillav1.RescheduleMessageRequest{Namespace: q.namespace, RequestId: q.client.ids.next(), Queue: q.name, Id: id}
	if opts != nil && opts.Delay != 0 {
		req.Delay = durationpb.New(opts.Delay)
	}
	if opts != nil && !opts.At.IsZero() {
		req.At = timestamppb.New(opts.At)
	}
	_, err := callWithRetry(ctx, q.client, req, q.client.queues.RescheduleMessage)
	return err
}

// RedriveMessage moves one dead letter to another queue, or to its source queue if to is empty.
func (q *Queue) RedriveMessage(ctx context.Context, id uint64, to string) error {
	req := &flotillav1.RedriveMessageRequest{Namespace: q.namespace, RequestId: q.client.ids.next(), Queue: q.name, Id: id, To: to}
	_, err := callWithRetry(ctx, q.client, req, q.client.queues.RedriveMessage)
	return err
}
