package flotilla

import (
	"context"
	"time"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// QueuePause describes the pause of a queue, or of one of its groups.
type QueuePause struct {
	// ID identifies the pause. It is never reused in the namespace.
	ID uint64
	// By is the person or API key that set the pause, and Reason is the reason that was given.
	By, Reason string
	// At is when the pause was set.
	At time.Time
}

func queuePause(p *flotillav1.QueuePause) *QueuePause {
	if p == nil {
		return nil
	}
	return &QueuePause{ID: p.GetId(), By: p.GetBy(), Reason: p.GetReason(), At: timeOf(p.GetAt())}
}

// PauseResult is the result of Queue.Pause and Queue.PauseGroup.
type PauseResult struct {
	// QueuePause is the pause that is now in effect.
	QueuePause
	// AlreadyPaused is true if there was an earlier pause, which is then kept.
	AlreadyPaused bool
}

// Pause stops deliveries to all consumers until Unpause. Sends continue, running handlers finish, and paused messages
// do not expire. A message that was already delivered or prefetched can still start. The reason can have up to 1 KiB.
func (q *Queue) Pause(ctx context.Context, reason string) (*PauseResult, error) {
	return q.pause(ctx, nil, reason)
}

// PauseGroup is like Pause for one message group. The empty group contains the messages that were sent without one.
func (q *Queue) PauseGroup(ctx context.Context, group, reason string) (*PauseResult, error) {
	return q.pause(ctx, &group, reason)
}

// Unpause ends the pause of the queue, and reports whether it was paused. Paused groups stay paused.
func (q *Queue) Unpause(ctx context.Context) (bool, error) { return q.unpause(ctx, nil) }

// UnpauseGroup ends the pause of a group, and reports whether it was paused. A stopped FIFO group stays stopped: see Resume.
func (q *Queue) UnpauseGroup(ctx context.Context, group string) (bool, error) {
	return q.unpause(ctx, &group)
}

func (q *Queue) pause(ctx context.Context, group *string, reason string) (*PauseResult, error) {
	req := &flotillav1.PauseQueueRequest{Namespace: q.namespace, RequestId: q.client.ids.next(), Queue: q.name, Group: group, Reason: reason}
	response, err := callWithRetry(ctx, q.client, req, q.client.queues.PauseQueue)
	if err != nil {
		return nil, err
	}
	return &PauseResult{QueuePause: *orZero(queuePause(response.GetPause())), AlreadyPaused: response.GetAlreadyPaused()}, nil
}

func (q *Queue) unpause(ctx context.Context, group *string) (bool, error) {
	req := &flotillav1.UnpauseQueueRequest{Namespace: q.namespace, RequestId: q.client.ids.next(), Queue: q.name, Group: group}
	response, err := callWithRetry(ctx, q.client, req, q.client.queues.UnpauseQueue)
	return response.GetWasPaused(), err
}
