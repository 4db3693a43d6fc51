package peer

import (
	"context"
	"errors"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

const (
	// unansweredMax and unansweredBytesMax limit the number of pending commands and queries on a stream, and the size of their
	// requests. At either limit, the server stops reading the stream, which blocks all tenants. To avoid that, both limits must
	// be higher than what a Pool can have in flight: its configured limits, plus the system tenant's extra share, plus one
	// operation of any size.
	unansweredMax      = 48 << 10
	unansweredBytesMax = 192 << 20
	// unsentBytesMax is the backlog of unsent response bytes at which the server stops reading requests from a stream.
	unsentBytesMax = 16 << 20
	// unsentBytesHard limits unread responses to 256 MiB plus one maximum-size response. A stream that exceeds this limit is
	// closed. Waiting for the peer to read is not an option, because a shard produces responses while it applies log entries, and
	// must not block there.
	unsentBytesHard = 256<<20 + answerBytesMax
)

var errNotTaken = errors.New("the peer is not reading its responses")

// answers collects a stream's responses and limits its pending work.
type answers struct {
	*unread.Queue[*internalv1.PeerAnswer]
	closing atomic.Bool // set while a notice that this node is stopping is waiting to be sent
}

func newAnswers() *answers {
	return &answers{Queue: unread.NewQueue[*internalv1.PeerAnswer](unsentBytesHard, nil)}
}

// awaitCapacity blocks until the stream is within its limits, so that more operations can be started. It returns an error if
// the stream ends first.
func (a *answers) awaitCapacity(ctx context.Context) error {
	return a.Wait(ctx, func(l unread.Load) bool {
		return l.Begun == 0 || l.Begun < unansweredMax && l.BegunBytes < unansweredBytesMax && l.UnsentBytes < unsentBytesMax
	})
}

// sendable blocks until the send buffer has space for another query response.
func (a *answers) sendable(ctx context.Context) error {
	return a.Wait(ctx, func(l unread.Load) bool { return l.UnsentBytes < unsentBytesMax })
}

// add queues a response without blocking, and returns its size. An oversized response is replaced by an error. count and bytes
// are the number and size of the requests that the response completes. They are subtracted from the stream's pending work.
func (a *answers) add(answer *internalv1.PeerAnswer, count, bytes int) (size int) {
	size = proto.Size(answer)
	if size > answerBytesMax {
		refused := &mvcc.TooLargeError{Limit: "answer_bytes_max", Value: uint64(size), Max: answerBytesMax}
		answer.Answer = &internalv1.PeerAnswer_Error{Error: encodeError(refused)}
		size = proto.Size(answer)
	}
	if !a.Add(answer, size, count, bytes) {
		a.End(errNotTaken)
	}
	return size
}

// say queues a heartbeat. If closing is set, the heartbeat also notifies the peer that this node is stopping.
func (a *answers) say(closing bool) {
	if closing {
		a.closing.Store(true)
	}
	a.Sign()
}

// drain waits until every pending operation has a response and then closes the queue, so that send returns after sending
// them.
func (a *answers) drain(ctx context.Context) {
	if err := a.Wait(ctx, func(l unread.Load) bool { return l.Begun == 0 }); err != nil {
		a.End(err)
	}
	a.Close()
}

// send sends responses until the stream is drained or fails.
func (a *answers) send(send func(*internalv1.ExchangeResponse) error) error {
	var message internalv1.ExchangeResponse
	err := a.Send(messageBytes, func(ready []*internalv1.PeerAnswer) error {
		message.Answers, message.Closing = ready, a.closing.Swap(false)
		return send(&message)
	})
	if err != nil {
		a.End(err)
	}
	return err
}
