package flotilla

import (
	"context"
	"errors"
	"iter"
	"math"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// QueueSettings configures a queue. The zero value contains the defaults.
type QueueSettings struct {
	// Visibility is the visibility timeout. It defaults to 30 s, up to 12 hours.
	Visibility time.Duration
	// DeliveriesMax is the number of attempts before a message moves to DeadLetterQueue. 0 means unlimited.
	DeliveriesMax   int
	DeadLetterQueue string
	// Retention is how long to keep an unacknowledged message. It defaults to forever.
	Retention time.Duration
	// Delay is the minimum delay between sending and delivery.
	Delay time.Duration
	// MessagesMax is the queue's capacity. It defaults to the tenant's limit.
	MessagesMax int
	// DedupWindow is the deduplication window for DedupID. It defaults to 5 min.
	DedupWindow time.Duration
	// FIFO delivers each group's messages in order, one at a time.
	FIFO bool
	// Stops stops a FIFO group when a message runs out of delivery attempts.
	Stops bool
	// InFlightMax limits concurrency across all workers, and GroupInFlightMax does so per group. 0 means
	// unlimited.
	InFlightMax, GroupInFlightMax int
	// DeliveriesPerSecond is a rate limit across all workers, and GroupDeliveriesPerSecond is a limit per group.
	// Rates can be fractional. 0 means unlimited.
	DeliveriesPerSecond, GroupDeliveriesPerSecond float64
	// JobRetention, if set, tracks new messages as jobs, and keeps a finished job for this long, from 1 min to 30 days.
	// See Queue.Job.
	JobRetention time.Duration
	// AttemptTimeout is the time limit per attempt, from 1 s to 7 days. A longer attempt fails, and Consume cancels its handler.
	// 0 means unlimited.
	AttemptTimeout time.Duration
}

// limitOf maps an out-of-range limit to a value that the server rejects, instead of to unlimited.
func limitOf(limit int) uint32 {
	if limit < 0 || limit > math.MaxUint32 {
		return math.MaxUint32
	}
	return uint32(limit)
}

// check rejects negative numbers, which cannot be encoded. The server validates the rest.
func (s *QueueSettings) check() error {
	switch {
	case s.DeliveriesMax < 0:
		return invalid("settings.deliveries_max", "cannot be negative: use 1 or more, or 0 for no limit")
	case s.MessagesMax < 0:
		return invalid("settings.messages_max", "cannot be negative: use 1 or more, or 0 for the tenant's limit")
	}
	return nil
}

func (s *QueueSettings) proto() *flotillav1.QueueSettings {
	optionalDuration := func(d time.Duration) *durationpb.Duration {
		if d == 0 {
			return nil
		}
		return durationpb.New(d)
	}
	return &flotillav1.QueueSettings{
		Visibility: optionalDuration(s.Visibility), DeliveriesMax: limitOf(s.DeliveriesMax), DeadLetterQueue: s.DeadLetterQueue,
		Retention: optionalDuration(s.Retention), Delay: optionalDuration(s.Delay), MessagesMax: uint64(s.MessagesMax),
		DedupWindow: optionalDuration(s.DedupWindow), Fifo: s.FIFO, Stops: s.Stops, JobRetention: optionalDuration(s.JobRetention),
		InFlightMax: limitOf(s.InFlightMax), GroupInFlightMax: limitOf(s.GroupInFlightMax),
		DeliveriesPerSecond: s.DeliveriesPerSecond, GroupDeliveriesPerSecond: s.GroupDeliveriesPerSecond,
		AttemptTimeout: optionalDuration(s.AttemptTimeout),
	}
}

// QueueInfo contains a queue's settings and statistics.
type QueueInfo struct {
	// Name is the queue's name.
	Name string
	// Settings contains the current settings.
	Settings QueueSettings
	// Ready, InFlight and Delayed count the messages in each state. Dead counts those in the dead-letter queue.
	Ready, InFlight, Delayed, Dead int
	// Stopped is the number of stopped groups. See QueueSettings.Stops.
	Stopped int
	// Pause is nil unless the whole queue is paused.
	Pause *QueuePause
	// PausedGroups is the number of paused groups. See Queue.OverriddenGroups.
	PausedGroups int
	// AtLimit is true if a concurrency or rate limit is blocking deliveries.
	AtLimit bool
	// HasPushTarget is true if the queue has a push target. See PushTargets.
	HasPushTarget bool
	// OldestAt is when the oldest available message became available, or zero if there is none.
	OldestAt time.Time
	// Sent, Delivered, Acked, Returned, DeadLettered, Expired and Canceled are cumulative counters.
	Sent, Delivered, Acked, Returned, DeadLettered, Expired, Canceled uint64
}

func queueInfo(q *flotillav1.Queue) *QueueInfo {
	s, counts := q.GetSettings(), q.GetCounts()
	info := &QueueInfo{
		Name: q.GetName(), Ready: int(q.GetReady()), InFlight: int(q.GetInFlight()), Delayed: int(q.GetDelayed()), Dead: int(q.GetDead()), Stopped: int(q.GetStopped()),
		Settings: QueueSettings{
			Visibility: s.GetVisibility().AsDuration(), DeliveriesMax: int(s.GetDeliveriesMax()), DeadLetterQueue: s.GetDeadLetterQueue(),
			Retention: s.GetRetention().AsDuration(), Delay: s.GetDelay().AsDuration(), MessagesMax: int(s.GetMessagesMax()),
			DedupWindow: s.GetDedupWindow().AsDuration(), FIFO: s.GetFifo(), Stops: s.GetStops(), JobRetention: s.GetJobRetention().AsDuration(),
			InFlightMax: int(s.GetInFlightMax()), GroupInFlightMax: int(s.GetGroupInFlightMax()),
			DeliveriesPerSecond: s.GetDeliveriesPerSecond(), GroupDeliveriesPerSecond: s.GetGroupDeliveriesPerSecond(),
			AttemptTimeout: s.GetAttemptTimeout().AsDuration(),
		},
		AtLimit: q.GetAtLimit(), HasPushTarget: q.GetHasPushTarget(), Pause: queuePause(q.GetPause()), PausedGroups: int(q.GetPausedGroups()),
		Sent: counts.GetSent(), Delivered: counts.GetDelivered(), Acked: counts.GetAcked(), Returned: counts.GetReturned(),
		DeadLettered: counts.GetDead(), Expired: counts.GetExpired(), Canceled: counts.GetCanceled(),
	}
	if q.GetOldestAt() != nil {
		info.OldestAt = q.GetOldestAt().AsTime()
	}
	return info
}

// Set replaces all of the queue's settings. If any is out of range, it returns ErrInvalid and changes nothing.
func (q *Queue) Set(ctx context.Context, settings QueueSettings) error {
	return q.set(ctx, settings, nil)
}

// set stores the settings. If current is not nil, it requires that version, and keeps the settings that only a newer server knows.
func (q *Queue) set(ctx context.Context, settings QueueSettings, current *flotillav1.GetQueueResponse) error {
	if err := settings.check(); err != nil {
		return err
	}
	req := &flotillav1.SetQueueRequest{Namespace: q.namespace, RequestId: q.client.ids.next(), Queue: q.name, Settings: settings.proto()}
	req.UpdateFields = allFields(req.GetSettings()) // or the server keeps the newer settings that are unset
	if current != nil {
		req.IfVersion = new(current.GetVersion())
		req.GetSettings().ProtoReflect().SetUnknown(current.GetQueue().GetSettings().ProtoReflect().GetUnknown())
	}
	_, err := callWithRetry(ctx, q.client, req, q.client.queues.SetQueue)
	return err
}

// updateAttemptsMax bounds how often Update reads the settings.
const updateAttemptsMax = 100

// Update changes some settings of the queue, and never undoes a concurrent change. It calls change with the current settings, and again
// if they have changed meanwhile. It returns ErrVersionMismatch after 100 attempts.
func (q *Queue) Update(ctx context.Context, change func(*QueueSettings)) error {
	for attempt := 1; ; attempt++ {
		current, err := readWithRetry(ctx, q.client, &flotillav1.GetQueueRequest{Namespace: q.namespace, Queue: q.name}, q.client.queues.GetQueue)
		if err != nil {
			return err
		}
		settings := queueInfo(current.GetQueue()).Settings
		change(&settings)
		err = q.set(ctx, settings, current)
		if !errors.Is(err, ErrVersionMismatch) || attempt == updateAttemptsMax {
			return err
		}
	}
}

// Info returns the queue's settings and statistics.
func (q *Queue) Info(ctx context.Context) (*QueueInfo, error) {
	response, err := readWithRetry(ctx, q.client, &flotillav1.GetQueueRequest{Namespace: q.namespace, Queue: q.name}, q.client.queues.GetQueue)
	if err != nil {
		return nil, err
	}
	return queueInfo(response.GetQueue()), nil
}

// Peek returns up to limit available messages (at most 100) without receiving them.
func (q *Queue) Peek(ctx context.Context, limit int) ([]*Message, error) {
	req := &flotillav1.PeekMessagesRequest{Namespace: q.namespace, Queue: q.name, Limit: uint32(max(0, limit))}
	response, err := readWithRetry(ctx, q.client, req, q.client.queues.PeekMessages)
	messages := make([]*Message, len(response.GetMessages()))
	for i, m := range response.GetMessages() {
		messages[i] = q.message(m, time.Time{})
	}
	return messages, err
}

// PeekDelayed returns up to limit delayed messages (at most 100), earliest first.
func (q *Queue) PeekDelayed(ctx context.Context, limit int) ([]*MessageInfo, error) {
	req := &flotillav1.PeekMessagesRequest{Namespace: q.namespace, Queue: q.name, Limit: uint32(max(0, limit)), Delayed: true}
	response, err := readWithRetry(ctx, q.client, req, q.client.queues.PeekMessages)
	if err != nil {
		return nil, err
	}
	messages := make([]*MessageInfo, len(response.GetMessages()))
	for i, m := range response.GetMessages() {
		messages[i] = &MessageInfo{Message: *q.message(m, time.Time{}), State: MessageDelayed, DueAt: m.GetDueAt().AsTime()}
	}
	return messages, nil
}

// Purge deletes all messages, including in-flight messages, and returns the count.
func (q *Queue) Purge(ctx context.Context) (int, error) { return q.purge(ctx, false) }

// Delete removes the queue with its messages and settings.
func (q *Queue) Delete(ctx context.Context) error {
	_, err := q.purge(ctx, true)
	return err
}

func (q *Queue) purge(ctx context.Context, remove bool) (int, error) {
	req := &flotillav1.PurgeQueueRequest{Namespace: q.namespace, RequestId: q.client.ids.next(), Queue: q.name, Remove: remove}
	response, err := callWithRetry(ctx, q.client, req, q.client.queues.PurgeQueue)
	return int(response.GetMessages()), err
}

// Redrive moves this queue's dead letters to another queue, or to their source queues if to is empty.
func (q *Queue) Redrive(ctx context.Context, to string) (moved int, err error) {
	return q.redrive(ctx, "", to)
}

// RedriveFrom is like Redrive, but moves only the dead letters that came from the queue source.
func (q *Queue) RedriveFrom(ctx context.Context, source, to string) (moved int, err error) {
	if source == "" {
		return 0, invalid("source", "must not be empty: use Redrive to move all dead letters")
	}
	return q.redrive(ctx, source, to)
}

func (q *Queue) redrive(ctx context.Context, source, to string) (moved int, err error) {
	for token := ""; ; {
		req := &flotillav1.RedriveMessagesRequest{Namespace: q.namespace, RequestId: q.client.ids.next(), Queue: q.name, To: to, Source: source, PageToken: token}
		response, err := callWithRetry(ctx, q.client, req, q.client.queues.RedriveMessages)
		moved += int(response.GetMoved())
		if err != nil || !response.GetMore() {
			return moved, err
		}
		token = response.GetNextPageToken()
	}
}

// Resume resumes a stopped group, and reports whether it was stopped. The blocking message is retried, or
// dead-lettered if skip is true. It does not end a pause: see UnpauseGroup.
func (q *Queue) Resume(ctx context.Context, group string, skip bool) (bool, error) {
	req := &flotillav1.ResumeGroupRequest{Namespace: q.namespace, RequestId: q.client.ids.next(), Queue: q.name, Group: group, Skip: skip}
	response, err := callWithRetry(ctx, q.client, req, q.client.queues.ResumeGroup)
	return response.GetResumed(), err
}

// Queues iterates over the queues with a name prefix, sorted by name. Iteration stops after an error.
func (n *Namespace) Queues(ctx context.Context, prefix string) iter.Seq2[*QueueInfo, error] {
	return list(func(after *flotillav1.Queue) (*flotillav1.ListQueuesResponse, error) {
		req := &flotillav1.ListQueuesRequest{Namespace: n.Name, Prefix: prefix, After: after.GetName()}
		return readWithRetry(ctx, n.KV.client, req, n.KV.client.queues.ListQueues)
	}, (*flotillav1.ListQueuesResponse).GetQueues, queueInfo)
}
