package peer

import (
	"context"
	"errors"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/unread"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

const (
	// unansweredMax and unansweredBytesMax bound what a stream has begun and not
	// answered, in operations and queries, and in bytes of their requests. No more
	// is read until some is, which holds all tenants up; so they must not be less
	// than what a pool asks, the platform's part and one operation of any size
	// included.
	unansweredMax      = 48 << 10
	unansweredBytesMax = 192 << 20
	// unsentBytesMax is from how many bytes of answers that were not taken a
	// stream reads no more.
	unsentBytesMax = 16 << 20
	// unsentBytesHard is the limit for answers that the other node does not take: 256 MiB and one
	// answer of the largest size. A stream that passes it is ended, because the answers to
	// commands come while shards apply, where nothing can wait.
	unsentBytesHard = 256<<20 + answerBytesMax
)

var errNotTaken = errors.New("the peer is not reading its responses")

// answers gathers the answers of one stream, and bounds what it has begun.
type answers struct {
	*unread.Queue[*internalv1.PeerAnswer]
	closing atomic.Bool // is to be said
}

func newAnswers() *answers {
	return &answers{Queue: unread.NewQueue[*internalv1.PeerAnswer](unsentBytesHard, nil)}
}

// awaitCapacity waits until more may be begun, and returns why nothing ever will.
func (a *answers) awaitCapacity(ctx context.Context) error {
	return a.Wait(ctx, func(l unread.Load) bool {
		return l.Begun == 0 || l.Begun < unansweredMax && l.BegunBytes < unansweredBytesMax && l.UnsentBytes < unsentBytesMax
	})
}

// sendable waits until there is room for one more answer to a query.
func (a *answers) sendable(ctx context.Context) error {
	return a.Wait(ctx, func(l unread.Load) bool { return l.UnsentBytes < unsentBytesMax })
}

// add gives the answer to some of what was begun. It does not block.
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

// say has the other node told that this one lives, and whether it is about to
// stop.
func (a *answers) say(closing bool) {
	if closing {
		a.closing.Store(true)
	}
	a.Sign()
}

// drain lets send return once all that was begun is answered and sent.
func (a *answers) drain(ctx context.Context) {
	if err := a.Wait(ctx, func(l unread.Load) bool { return l.Begun == 0 }); err != nil {
		a.End(err)
	}
	a.Close()
}

// send sends what is ready until the stream is drained or fails.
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
