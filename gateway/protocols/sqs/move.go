package sqs

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"slices"
	"time"

	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// In Amazon SQS, a background task moves messages out of a dead-letter queue. Flotilla runs no background tasks for tenants, so
// StartMessageMoveTask moves the messages before it returns, and stores the result as a finished task.

const (
	movesNote = notePrefix + "moves"
	// movesMax is the number of finished move tasks that are remembered per queue. movedAtOnce is the number of messages that
	// are moved in one commit.
	movesMax    = 10
	movedAtOnce = 1000
)

// move is a finished move task.
type move struct {
	Status                            string
	SourceArn                         string
	DestinationArn                    string `json:",omitempty" xml:",omitempty"`
	ApproximateNumberOfMessagesMoved  uint64
	ApproximateNumberOfMessagesToMove uint64
	FailureReason                     string `json:",omitempty" xml:",omitempty"`
	StartedTimestamp                  int64
}

// task identifies a message move task. Clients receive it as a task handle, which is its JSON encoding in base64.
type task struct {
	ID     string `json:"taskId"`
	Source string `json:"sourceArn"`
}

// moves returns the recent moves, newest first.
func (q *queue) moves() (moves []move) {
	_ = json.Unmarshal([]byte(q.notes[movesNote]), &moves) // a missing note means that there are no moves
	return moves
}

// queueInARN reads the queue that an ARN refers to. parameter is the name of the request parameter that contained the ARN, such
// as "SourceArn".
func (c *call) queueInARN(ctx context.Context, parameter, arn string) (*queue, error) {
	name, ok := nameInARN(arn)
	if !ok {
		return nil, invalidParameter.with("You must use this format to specify the %s: arn:<partition>:<service>:<region>:<account-id>:<resource-id>", parameter)
	}
	read := c.read
	if parameter == "DestinationArn" {
		read = c.readForAnyUse
	}
	q, err := read(ctx, name)
	if err != nil {
		return nil, err
	}
	if !q.exists() {
		return nil, resourceNotFound.with("The resource that you specified for the %s parameter doesn't exist.", parameter)
	}
	return q, c.checkTransport(q)
}

func (c *call) startMove(ctx context.Context, req *request) (result, error) {
	if req.MaxNumberOfMessagesPerSecond != nil {
		return nil, unsupported.with("MaxNumberOfMessagesPerSecond is not supported: messages are moved at once. To protect consumers, give their queue a limit with 'flotilla queue set --deliveries-per-second'.")
	}
	source, err := c.queueInARN(ctx, "SourceArn", req.SourceArn)
	if err != nil {
		return nil, err
	}

	m := move{Status: "COMPLETED", SourceArn: c.arnOf(source.name), ApproximateNumberOfMessagesToMove: source.state.GetReady(), StartedTimestamp: time.Now().UnixMilli()}
	var to string
	if req.DestinationArn != "" {
		destination, err := c.queueInARN(ctx, "DestinationArn", req.DestinationArn)
		if err != nil {
			return nil, err
		}
		if destination.name == source.name {
			return nil, invalidParameter.with("The destination queue must be another one than the source.")
		}
		if !sameType(source, destination) {
			return nil, invalidParameter.with("The destination queue must be same type of queue as the source.")
		}
		to, m.DestinationArn = destination.name, c.arnOf(destination.name)
	}
	if sources, next, err := c.list(c.unrestricted(ctx), &request{}, sourceOf(source.name)); err == nil && len(sources) == 0 && next == "" {
		return nil, invalidParameter.with("Source queue must be configured as a Dead Letter Queue.")
	}

	switch err := c.moveAll(ctx, source.name, to, &m); {
	case err == nil:
	case refusedFor(err, flotillav1.Reason_REASON_WRONG_STATE):
		m.Status, m.FailureReason = "FAILED", noSuchQueue.code
	case refusedFor(err, flotillav1.Reason_REASON_INVALID_FIELD) && to == "":
		// Without an explicit destination, this error means that a message has no source queue to return to, because it was sent
		// directly to the dead-letter queue.
		m.Status, m.FailureReason = "FAILED", "CouldNotDetermineMessageSource"
	case m.ApproximateNumberOfMessagesMoved == 0:
		return nil, err
	default:
		m.Status, m.FailureReason = "FAILED", c.faultOf(err).message
	}

	// Record the move even if the client disconnects.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.unrestricted(ctx)), retry.TimeoutDefault)
	defer cancel()
	handle, _ := json.Marshal(task{c.ID(), m.SourceArn}) // cannot fail for a struct of strings
	err = c.change(ctx, source.name, func(q *queue) error {
		moves := slices.Insert(q.moves(), 0, m)
		text, err := json.Marshal(moves[:min(len(moves), movesMax)])
		q.notes[movesNote] = string(text)
		return err
	})
	if m.ApproximateNumberOfMessagesMoved > 0 && refusedFor(err, flotillav1.Reason_REASON_QUOTA_EXCEEDED) {
		// The messages were moved, but a quota prevents storing the task's record. Returning that error would make the client
		// think that nothing was moved. Report success instead, although ListMessageMoveTasks will not show the task.
		err = nil
	}
	return struct{ TaskHandle blob }{handle}, err
}

// moveAll moves the messages of a dead-letter queue to their destination. It moves at most as many messages as the queue held at
// the start, because moved messages may fail again and return to the dead-letter queue, which would keep the move going forever.
// It makes at least one request even if the queue is empty, so that permissions are always checked.
func (c *call) moveAll(ctx context.Context, from, to string, m *move) error {
	for until := time.Now().Add(waitMax); time.Now().Before(until); {
		left := m.ApproximateNumberOfMessagesToMove - m.ApproximateNumberOfMessagesMoved
		done, err := route.Do[*flotillav1.RedriveMessagesResponse](ctx, c.exec, &flotillav1.RedriveMessagesRequest{
			Namespace: c.namespace, Queue: from, To: to, Existing: true, Limit: uint32(min(max(left, 1), movedAtOnce)),
		})
		m.ApproximateNumberOfMessagesMoved += uint64(done.GetMoved())
		if err != nil || !done.GetMore() || uint64(done.GetMoved()) >= left {
			return err
		}
	}
	return unavailable.with("Not all messages were moved within %s. Start another task for the others.", waitMax)
}

func (c *call) listMoves(ctx context.Context, req *request) (result, error) {
	limit := 1
	if req.MaxResults != nil {
		if limit = *req.MaxResults; limit < 1 || limit > movesMax {
			return nil, invalid("MaxResults", limit, "Must be between 1 and 10, if provided.")
		}
	}
	q, err := c.queueInARN(ctx, "SourceArn", req.SourceArn)
	if err != nil {
		return nil, err
	}
	moves := q.moves()
	return struct {
		Results []move `json:",omitempty" xml:"ListMessageMoveTasksResultEntry"`
	}{moves[:min(len(moves), limit)]}, nil
}

// cancelMove always fails, because a move has finished by the time its handle is returned.
func (c *call) cancelMove(ctx context.Context, req *request) (result, error) {
	var named task
	text, err := base64.StdEncoding.DecodeString(req.TaskHandle)
	if err != nil || json.Unmarshal(text, &named) != nil {
		return nil, invalidParameter.with("Value for parameter TaskHandle is invalid.")
	}
	if _, err := c.queueInARN(ctx, "SourceArn", named.Source); err != nil {
		return nil, err
	}
	return nil, resourceNotFound.with("Task does not exist.")
}
