package flotilla

import (
	"context"
	"errors"
	"iter"
	"math"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// QueueSettings is how a queue goes about its messages. The zero value is what a queue does that
// nobody has set.
type QueueSettings struct {
	// Visibility is how long whoever receives a message has it: up to 12 hours. Default 30 s.
	Visibility time.Duration
	// DeliveriesMax is after how many deliveries a message goes to the queue DeadLetterQueue. Default
	// never.
	DeliveriesMax   int
	DeadLetterQueue string
	// Retention is how long a message is kept that nobody acknowledges. Default for good.
	Retention time.Duration
	// Delay is how long after it was sent a message waits at least.
	Delay time.Duration
	// MessagesMax is how many messages it holds. Default the tenant's limit.
	MessagesMax int
	// DedupWindow is for how long a DedupID keeps the same message out. Default 5 min.
	DedupWindow time.Duration
	// FIFO has each group's messages come one by one, in their order.
	FIFO bool
	// Stops has a group stop at a message that has had all its deliveries, with FIFO.
	Stops bool
	// InFlightMax is how many messages may be under way at a time, over all workers, and GroupInFlightMax how many of each
	// group. Default any number. The others wait, and so do workers.
	InFlightMax, GroupInFlightMax int
	// DeliveriesPerSecond is how many messages are delivered a second, over all workers, and GroupDeliveriesPerSecond how many
	// of each group. 0.5 is one every two seconds. Default any number.
	DeliveriesPerSecond, GroupDeliveriesPerSecond float64
}

// limitOf has the server refuse a limit that is below zero, in place of taking it for none.
func limitOf(limit int) uint32 {
	if limit < 0 || limit > math.MaxUint32 {
		return math.MaxUint32
	}
	return uint32(limit)
}

// check refuses negative numbers, which a request cannot carry. The server checks the rest.
func (s *QueueSettings) check() error {
	switch {
	case s.DeliveriesMax < 0:
		return invalid("settings.deliveries_max", "cannot be negative: give 1 or more, or 0 for no limit")
	case s.MessagesMax < 0:
		return invalid("settings.messages_max", "cannot be negative: give 1 or more, or 0 for the tenant's limit")
	}
	return nil
}

func (s *QueueSettings) proto() *flotillav1.QueueSettings {
	lasts := func(d time.Duration) *durationpb.Duration {
		if d == 0 {
			return nil
		}
		return durationpb.New(d)
	}
	return &flotillav1.QueueSettings{
		Visibility: lasts(s.Visibility), DeliveriesMax: limitOf(s.DeliveriesMax), DeadLetterQueue: s.DeadLetterQueue,
		Retention: lasts(s.Retention), Delay: lasts(s.Delay), MessagesMax: uint64(s.MessagesMax),
		DedupWindow: lasts(s.DedupWindow), Fifo: s.FIFO, Stops: s.Stops,
		InFlightMax: limitOf(s.InFlightMax), GroupInFlightMax: limitOf(s.GroupInFlightMax),
		DeliveriesPerSecond: s.DeliveriesPerSecond, GroupDeliveriesPerSecond: s.GroupDeliveriesPerSecond,
	}
}

// QueueInfo is a queue, and what is in it.
type QueueInfo struct {
	// Name is its name.
	Name string
	// Settings are its settings.
	Settings QueueSettings
	// Ready messages wait to be received, those InFlight somebody has, and those Delayed have to
	// wait. Dead is what its queue of dead letters has.
	Ready, InFlight, Delayed, Dead int
	// Stopped is how many groups have stopped: see QueueSettings.Stops.
	Stopped int
	// AtLimit says that nobody receives a message for now, because of the limits in the settings.
	AtLimit bool
	// OldestAt is when the oldest message was sent that waits; zero if none does.
	OldestAt time.Time
	// Sent, Delivered, Acked, Returned, DeadLettered, Expired and Canceled count what has happened.
	Sent, Delivered, Acked, Returned, DeadLettered, Expired, Canceled uint64
}

func queueInfo(q *flotillav1.Queue) *QueueInfo {
	s, counts := q.GetSettings(), q.GetCounts()
	info := &QueueInfo{
		Name: q.GetName(), Ready: int(q.GetReady()), InFlight: int(q.GetInFlight()), Delayed: int(q.GetDelayed()), Dead: int(q.GetDead()), Stopped: int(q.GetStopped()),
		Settings: QueueSettings{
			Visibility: s.GetVisibility().AsDuration(), DeliveriesMax: int(s.GetDeliveriesMax()), DeadLetterQueue: s.GetDeadLetterQueue(),
			Retention: s.GetRetention().AsDuration(), Delay: s.GetDelay().AsDuration(), MessagesMax: int(s.GetMessagesMax()),
			DedupWindow: s.GetDedupWindow().AsDuration(), FIFO: s.GetFifo(), Stops: s.GetStops(),
			InFlightMax: int(s.GetInFlightMax()), GroupInFlightMax: int(s.GetGroupInFlightMax()),
			DeliveriesPerSecond: s.GetDeliveriesPerSecond(), GroupDeliveriesPerSecond: s.GetGroupDeliveriesPerSecond(),
		},
		AtLimit: q.GetAtLimit(),
		Sent:    counts.GetSent(), Delivered: counts.GetDelivered(), Acked: counts.GetAcked(), Returned: counts.GetReturned(),
		DeadLettered: counts.GetDead(), Expired: counts.GetExpired(), Canceled: counts.GetCanceled(),
	}
	if q.GetOldestAt() != nil {
		info.OldestAt = q.GetOldestAt().AsTime()
	}
	return info
}

// Set sets all settings of the queue. It returns ErrInvalid, and changes nothing, if one is negative or too large.
func (q *Queue) Set(ctx context.Context, settings QueueSettings) error {
	return q.set(ctx, settings, nil)
}

func (q *Queue) set(ctx context.Context, settings QueueSettings, ifVersion *uint64) error {
	if err := settings.check(); err != nil {
		return err
	}
	req := &flotillav1.SetQueueRequest{Namespace: q.namespace, RequestId: q.client.ids.next(), Queue: q.name, Settings: settings.proto(), IfVersion: ifVersion}
	_, err := tryAgain(ctx, q.client, req, q.client.queues.SetQueue)
	return err
}

// updateAttemptsMax bounds how often Update reads the settings.
const updateAttemptsMax = 100

// Update changes some settings of the queue, and never undoes a concurrent change. It calls change with the current settings, and again
// if they have changed meanwhile. It returns ErrVersionMismatch after 100 attempts. Below feature level 9 queues have no versions,
// so the last write wins.
func (q *Queue) Update(ctx context.Context, change func(*QueueSettings)) error {
	for attempt := 1; ; attempt++ {
		current, err := readAgain(ctx, q.client, &flotillav1.GetQueueRequest{Namespace: q.namespace, Queue: q.name}, q.client.queues.GetQueue)
		if err != nil {
			return err
		}
		settings := queueInfo(current.GetQueue()).Settings
		change(&settings)
		err = q.set(ctx, settings, new(current.GetVersion()))
		if rejected, ok := errors.AsType[*Error](err); ok && rejected.Code == connect.CodeUnimplemented {
			return q.Set(ctx, settings)
		}
		if !errors.Is(err, ErrVersionMismatch) || attempt == updateAttemptsMax {
			return err
		}
	}
}

// Info tells what is in the queue.
func (q *Queue) Info(ctx context.Context) (*QueueInfo, error) {
	response, err := readAgain(ctx, q.client, &flotillav1.GetQueueRequest{Namespace: q.namespace, Queue: q.name}, q.client.queues.GetQueue)
	if err != nil {
		return nil, err
	}
	return queueInfo(response.GetQueue()), nil
}

// Peek returns messages that wait, without receiving them: up to limit, which may be 100.
func (q *Queue) Peek(ctx context.Context, limit int) ([]*Message, error) {
	req := &flotillav1.PeekMessagesRequest{Namespace: q.namespace, Queue: q.name, Limit: uint32(max(0, limit))}
	response, err := readAgain(ctx, q.client, req, q.client.queues.PeekMessages)
	messages := make([]*Message, len(response.GetMessages()))
	for i, m := range response.GetMessages() {
		messages[i] = q.message(m, time.Time{})
	}
	return messages, err
}

// Purge removes all messages at once, also those that somebody has, and returns how many there
// were.
func (q *Queue) Purge(ctx context.Context) (int, error) { return q.purge(ctx, false) }

// Delete removes the queue with its messages and settings.
func (q *Queue) Delete(ctx context.Context) error {
	_, err := q.purge(ctx, true)
	return err
}

func (q *Queue) purge(ctx context.Context, remove bool) (int, error) {
	req := &flotillav1.PurgeQueueRequest{Namespace: q.namespace, RequestId: q.client.ids.next(), Queue: q.name, Remove: remove}
	response, err := tryAgain(ctx, q.client, req, q.client.queues.PurgeQueue)
	return int(response.GetMessages()), err
}

// Redrive sends the queue's dead letters to another queue, or with "" each to where it comes from.
// It returns how many.
func (q *Queue) Redrive(ctx context.Context, to string) (moved int, err error) {
	for {
		req := &flotillav1.RedriveMessagesRequest{Namespace: q.namespace, RequestId: q.client.ids.next(), Queue: q.name, To: to}
		response, err := tryAgain(ctx, q.client, req, q.client.queues.RedriveMessages)
		moved += int(response.GetMoved())
		if err != nil || !response.GetMore() {
			return moved, err
		}
	}
}

// Resume has a group go on that has stopped at a message: with that message again, or without it
// if it is to be skipped, and becomes a dead letter. It is false if the group had not stopped.
func (q *Queue) Resume(ctx context.Context, group string, skip bool) (bool, error) {
	req := &flotillav1.ResumeGroupRequest{Namespace: q.namespace, RequestId: q.client.ids.next(), Queue: q.name, Group: group, Skip: skip}
	response, err := tryAgain(ctx, q.client, req, q.client.queues.ResumeGroup)
	return response.GetResumed(), err
}

// Queues visits the queues whose names begin with a prefix, in the order of their names. An error
// is the last thing that it yields.
func (n *Namespace) Queues(ctx context.Context, prefix string) iter.Seq2[*QueueInfo, error] {
	return list(func(after *flotillav1.Queue) (*flotillav1.ListQueuesResponse, error) {
		req := &flotillav1.ListQueuesRequest{Namespace: n.Name, Prefix: prefix, After: after.GetName()}
		return readAgain(ctx, n.KV.client, req, n.KV.client.queues.ListQueues)
	}, (*flotillav1.ListQueuesResponse).GetQueues, queueInfo)
}
