package peer

import (
	"context"
	"errors"
	"io"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

type watchStream = grpc.BidiStreamingServer[internalv1.WatchRequest, internalv1.WatchResponse]

// Throttles applies tenants' byte rate limits to forwarded watches. The limits are applied on this node, which serves the
// watches. If the forwarding node applied them, the delayed events would fill the buffers that all of the tenant's watches
// share on this node.
type Throttles interface {
	// Of returns the throttle for one stream, which ends with ctx. It also applies the byte rate of an API key, unless keyID
	// is empty. It returns nil for no limit.
	Of(ctx context.Context, tenant tenancy.TenantID, keyID string) watch.Throttle
}

// watches is the server side of a stream of forwarded watches. The forwarding node assigns the watch IDs. It starts at 0 or 1,
// depending on the protocol of its client, so 0 is a valid ID.
type watches struct {
	*Server
	stream *watch.Stream
	owner  watch.Owner
}

// Watch implements PeerService. A separate goroutine handles requests, while the handler's goroutine sends the responses.
func (s *Server) Watch(stream watchStream) error {
	if err := s.admit(stream.Context()); err != nil {
		return err
	}
	s.metrics.watches.Inc()
	defer s.metrics.watches.Dec()
	if err := stream.SendHeader(metadata.MD{}); err != nil {
		return err
	}

	ctx, cancel := context.WithCancelCause(stream.Context())
	defer cancel(nil)
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	open := first.GetOpen()
	if open == nil {
		s.metrics.malformed.Inc()
		return &mvcc.InvalidError{Field: "open", Message: "must come first"}
	}

	cfg := watch.StreamConfig{
		ProgressInterval: time.Duration(min(open.GetProgressIntervalMs(), uint64(time.Hour.Milliseconds()))) * time.Millisecond,
	}
	if s.cfg.Throttles != nil {
		cfg.Throttle = s.cfg.Throttles.Of(ctx, tenancy.TenantID(open.GetTenant()), open.GetKeyId())
	}
	w := &watches{Server: s, stream: watch.NewStream(cfg), owner: watch.Owner{
		Tenant:     tenancy.TenantID(open.GetTenant()),
		WatchesMax: int(open.GetWatchesMax()), StreamsMax: int(open.GetStreamsMax()),
		RequiresLeader: len(metadata.ValueFromIncomingContext(ctx, requiresLeaderKey)) > 0,
	}}
	defer w.stream.Close()

	go func() { // this goroutine exits when the stream ends
		err := w.receive(ctx, stream)
		cancel(err)
	}()
	stopped := context.AfterFunc(ctx, func() { w.stream.End(context.Cause(ctx)) })
	defer stopped()
	go func() {
		select {
		case <-s.stopping:
			w.stream.End(shards.ErrStopping)
		case <-ctx.Done():
		}
	}()

	err = w.send(ctx, stream)
	if errors.Is(err, io.EOF) || errors.Is(err, shards.ErrStopping) {
		return nil
	}
	return err
}

// receive handles watch requests until the stream ends.
func (w *watches) receive(ctx context.Context, stream watchStream) (err error) {
	defer intercept.Recovered(&err)
	for {
		if err := w.stream.Room(ctx); err != nil {
			return err
		}
		message, err := stream.Recv()
		if err != nil {
			return err
		}
		switch r := message.GetRequest().(type) {
		case *internalv1.WatchRequest_Begin:
			if err := w.begin(ctx, r.Begin); err != nil {
				w.stream.Refuse(r.Begin.GetWatchId(), err)
			}
		case *internalv1.WatchRequest_CancelId:
			w.stream.Cancel(r.CancelId)
		case *internalv1.WatchRequest_ProgressId:
			w.stream.Progress(r.ProgressId)
		case *internalv1.WatchRequest_ProgressAll:
			w.stream.ProgressAll()
		default:
			w.metrics.malformed.Inc()
			return &mvcc.InvalidError{Field: "request", Message: "is not supported by this server version"}
		}
	}
}

// begin starts a watch. It fails if the local replica does not catch up within currentMax.
func (w *watches) begin(ctx context.Context, p *internalv1.WatchBegin) error {
	hub, err := w.cfg.Local.Watches(ctx, shards.ShardID(p.GetShardId()), currentMax)
	if err != nil {
		return err
	}
	owner := w.owner
	owner.Namespace = tenancy.NamespaceID(p.GetNamespaceId())
	spec := decodeSpec(p)
	spec.Numbered = true
	return w.stream.Create(hub, owner, spec)
}

// send sends responses until the watches or the stream end.
func (w *watches) send(ctx context.Context, stream watchStream) error {
	var answers []watch.Answer
	var message internalv1.WatchResponse
	for {
		var err error
		if answers, err = w.stream.Next(ctx, answers[:0]); err != nil {
			return err
		}
		bytes := 0
		for i := range answers {
			message.Answers = append(message.Answers, encodeWatchAnswer(&answers[i]))
			bytes += sizeOf(&answers[i])
			if bytes < messageBytes && i < len(answers)-1 {
				continue
			}
			if err := stream.Send(&message); err != nil {
				return err
			}
			clear(message.GetAnswers())
			message.Answers, bytes = message.GetAnswers()[:0], 0
		}
		clear(answers) // do not retain responses while idle
	}
}

// sizeOf estimates a response's size.
func sizeOf(a *watch.Answer) int {
	n := operationOverheadBytes
	for _, e := range a.Events {
		n += operationOverheadBytes + len(e.Key) + len(e.Version.Value)
		if prev := e.PrevKV(); a.PrevKV && prev != nil {
			n += len(prev.GetKey()) + len(prev.GetValue())
		}
	}
	return n
}
