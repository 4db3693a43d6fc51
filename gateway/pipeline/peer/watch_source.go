package peer

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// requestsMax limits the unsent requests of a watchSource. At the limit, callers block.
const requestsMax = 64

// requiresLeaderKey is the metadata key for watch.Owner.RequiresLeader.
const requiresLeaderKey = "flotilla-requires-leader"

var errSourceClosed = errors.New("the watches are closed")

// watchSource holds one caller's watches on another node. It implements shards.WatchSource.
type watchSource struct {
	node   string
	stream internalv1grpc.PeerService_WatchClient
	cancel context.CancelCauseFunc
	done   func()

	requests chan *internalv1.WatchRequest
	// all signals the writer goroutine to send a progress request for all watches.
	all    chan struct{}
	writer sync.WaitGroup
	closed sync.Once
}

// OpenWatches opens a stream for watches on a node's replicas. owner.Namespace is ignored, because each watch names its own
// namespace. ctx applies only to opening the stream, which then lasts until Close is called. If the node cannot be reached, the
// error is *shards.UnreachableError.
func (p *Pool) OpenWatches(ctx context.Context, node string, owner watch.Owner, progress time.Duration) (shards.WatchSource, error) {
	l, err := p.link(node)
	if err != nil {
		return nil, err
	}
	conn, done, err := l.watching()
	if err != nil {
		return nil, err
	}

	open := func(ctx context.Context, opts ...grpc.CallOption) (internalv1grpc.PeerService_WatchClient, error) {
		if owner.RequiresLeader {
			ctx = metadata.AppendToOutgoingContext(ctx, requiresLeaderKey, "true")
		}
		return internalv1grpc.NewPeerServiceClient(conn).Watch(ctx, opts...)
	}
	stream, _, cancel, err := openStream(ctx, l, open, &internalv1.WatchRequest{
		Request: &internalv1.WatchRequest_Open{Open: &internalv1.WatchOpen{
			Tenant: string(owner.Tenant), WatchesMax: uint64(max(0, owner.WatchesMax)), StreamsMax: uint64(max(0, owner.StreamsMax)),
			KeyId:              owner.KeyID,
			ProgressIntervalMs: uint64(max(0, progress.Milliseconds())),
		}},
	})
	if err != nil {
		done()
		return nil, unreachable(node, err)
	}

	s := &watchSource{
		node: node, stream: stream, cancel: cancel, done: done,
		requests: make(chan *internalv1.WatchRequest, requestsMax), all: make(chan struct{}, 1),
	}
	s.writer.Go(s.write)
	return s, nil
}

// write sends queued requests until the stream ends.
func (s *watchSource) write() {
	for {
		var request *internalv1.WatchRequest
		select {
		case request = <-s.requests:
		case <-s.all:
			request = &internalv1.WatchRequest{Request: &internalv1.WatchRequest_ProgressAll{ProgressAll: true}}
		case <-s.stream.Context().Done():
			return
		}
		if err := s.stream.Send(request); err != nil {
			return // Receive reports the error
		}
	}
}

// ask queues a request for sending. It blocks while the queue is full.
func (s *watchSource) ask(request *internalv1.WatchRequest) error {
	ctx := s.stream.Context()
	select {
	case s.requests <- request:
		return nil
	case <-ctx.Done():
		return unreachable(s.node, context.Cause(ctx))
	}
}

// Begin implements shards.WatchSource.
func (s *watchSource) Begin(shard shards.ShardID, ns tenancy.NamespaceID, spec watch.Spec) error {
	begin := encodeSpec(&spec)
	begin.ShardId, begin.NamespaceId = uint64(shard), uint64(ns)
	return s.ask(&internalv1.WatchRequest{Request: &internalv1.WatchRequest_Begin{Begin: begin}})
}

// Cancel implements shards.WatchSource.
func (s *watchSource) Cancel(id int64) error {
	return s.ask(&internalv1.WatchRequest{Request: &internalv1.WatchRequest_CancelId{CancelId: id}})
}

// Progress implements shards.WatchSource.
func (s *watchSource) Progress(id int64) error {
	return s.ask(&internalv1.WatchRequest{Request: &internalv1.WatchRequest_ProgressId{ProgressId: id}})
}

// ProgressAll implements shards.WatchSource.
func (s *watchSource) ProgressAll() {
	select {
	case s.all <- struct{}{}:
	default: // a request is already pending
	}
}

// Receive implements shards.WatchSource.
func (s *watchSource) Receive() ([]watch.Answer, error) {
	message, err := s.stream.Recv()
	if err != nil {
		return nil, unreachable(s.node, fmt.Errorf("the watches have ended: %w", err))
	}
	answers := make([]watch.Answer, len(message.GetAnswers()))
	for i, a := range message.GetAnswers() {
		answers[i] = decodeWatchAnswer(s.node, a)
	}
	return answers, nil
}

// Close implements shards.WatchSource.
func (s *watchSource) Close() {
	s.closed.Do(func() {
		s.cancel(errSourceClosed)
		s.writer.Wait()
		s.done()
	})
}
