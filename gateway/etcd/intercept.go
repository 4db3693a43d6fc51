package etcd

import (
	"context"
	"errors"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/access"
	"github.com/flotillakv/flotilla/gateway/intercept"
	"github.com/flotillakv/flotilla/gateway/meter"
	"github.com/flotillakv/flotilla/shards"
)

// unary is all that runs around a unary procedure, in one function because it
// is on the way of every request: measure, trace, error table, recover, authenticate.
func (s *Server) unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	start := time.Now()
	connection := connectionOf(ctx)
	connection.Begin()
	defer connection.End()
	ctx, traced := s.tracing.begin(ctx, info.FullMethod)
	response, err := s.answer(ctx, req, info.FullMethod, handler)
	if err != nil {
		err = s.tell(ctx, info.FullMethod, err)
	}
	if traced {
		s.tracing.end(ctx, start, err)
	}
	s.metrics.observe(info.FullMethod, status.Code(err), time.Since(start))
	s.logged(ctx, info.FullMethod, err)
	return response, err
}

// logged notes a call for the access log, which would not know it if it came as JSON.
func (s *Server) logged(ctx context.Context, method string, err error) {
	if s.cfg.Access != nil {
		call := access.From(ctx)
		call.Is(method, "")
		call.Ended(access.CodeOf(err))
	}
}

func (s *Server) answer(ctx context.Context, req any, method string, handler grpc.UnaryHandler) (response any, err error) {
	defer intercept.Recovered(&err)
	answerPlainly(ctx)
	if isPublic(method) {
		return handler(ctx, req)
	}
	operator, err := s.door.operator(ctx)
	if err != nil {
		return nil, err
	}
	if operator != nil {
		return s.answerOperator(ctx, operator, req, method, handler)
	}
	if ctx, err = s.enter(ctx); err != nil {
		return nil, err
	}
	hold := &callerFrom(ctx).answer
	defer hold.Release()
	ctx, call := meter.WithCall(ctx)
	if response, err = handler(ctx, req); err == nil {
		err = hold.resize(answerBytes(response))
	}
	if err != nil {
		_ = tellCost(ctx, call, grpc.SetTrailer) // why the call failed is told in any case
		return nil, err
	}
	if err := tellCost(ctx, call, grpc.SetHeader); err != nil {
		return nil, err
	}
	if hold.Bytes() == 0 {
		return response, nil
	}
	return hold.attach(response.(proto.Message)), nil //nolint:forcetypeassert,errcheck // only such are large
}

// answerPlainly keeps grpc from compressing the answers to requests that were compressed. What
// is compressed is a copy of its own: it would not count while it is not taken, and the events
// that many watches are told would be there for each.
func answerPlainly(ctx context.Context) {
	stream, ok := grpc.ServerTransportStreamFromContext(ctx).(interface{ RecvCompress() string })
	if ok && stream.RecvCompress() != "" {
		_ = grpc.SetSendCompressor(ctx, encoding.Identity) // everybody takes that
	}
}

// tellCost tells the cost of a call with its answer, of which set sets a part.
func tellCost(ctx context.Context, call *meter.Call, set func(context.Context, metadata.MD) error) error {
	read, write := call.Units()
	return set(ctx, metadata.MD{readUnitsKey: {read}, writeUnitsKey: {write}})
}

// The keys of the cost, in lower case as metadata has them.
const (
	readUnitsKey  = "flotilla-read-units"
	writeUnitsKey = "flotilla-write-units"
)

// stream is all that runs around a stream.
func (s *Server) stream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	start := time.Now()
	connection := connectionOf(stream.Context())
	connection.Begin()
	defer connection.End()
	open := s.metrics.streams.WithLabelValues(info.FullMethod)
	open.Inc()
	defer open.Dec()
	ctx, traced := s.tracing.begin(stream.Context(), info.FullMethod)
	if traced {
		stream = &enteredStream{ServerStream: stream, ctx: ctx}
	}
	err := s.answerStream(srv, stream, info.FullMethod, handler)
	if err != nil {
		err = streamEnd(ctx, info.FullMethod, s.tell(ctx, info.FullMethod, err))
	}
	if traced {
		s.tracing.end(ctx, start, err)
	}
	s.metrics.observe(info.FullMethod, status.Code(err), time.Since(start))
	s.logged(stream.Context(), info.FullMethod, err)
	return err
}

// streamEnd is how a stream's caller is told of its end. Clients give up for good what a
// stream brought that ends for want of a leader, which only those are told who asked
// for it; the others go on with a new stream.
func streamEnd(ctx context.Context, method string, err error) error {
	if away, ok := errors.AsType[elsewhereStatus](err); ok {
		if method == pb.KV_RangeStream_FullMethodName {
			return away.ofList()
		}
		return away.ofStream()
	}
	if errors.Is(err, rpctypes.ErrGRPCNoLeader) && !requiresLeader(ctx) {
		return rpctypes.ErrGRPCLeaderChanged
	}
	return err
}

func (s *Server) answerStream(srv any, stream grpc.ServerStream, method string, handler grpc.StreamHandler) (err error) {
	defer intercept.Recovered(&err)
	answerPlainly(stream.Context())
	if isPublic(method) {
		ctx, cancel := s.untilStop(stream.Context())
		defer cancel()
		return handler(srv, &enteredStream{ServerStream: stream, ctx: ctx})
	}
	if err := s.door.refuseOperator(stream.Context(), method); err != nil {
		return err
	}
	ctx, err := s.enter(stream.Context())
	if err != nil {
		return err
	}
	// A bound of HTTP/2's own would have clients wait for a free stream without a word, also with requests that are none.
	// They do come to many: clientv3 leaves a stream open for each context that began a watch and left before it stood.
	end, ok := s.streams.Open(callerFrom(ctx).principal.Tenant, s.cfg.StreamsMax)
	if !ok {
		return rpctypes.ErrGRPCRequestTooManyRequests
	}
	defer end()
	return handler(srv, &enteredStream{ServerStream: stream, ctx: ctx})
}

// untilStop returns a context that ends when the server begins to stop. Streams
// of health checks would stay open for ever.
func (s *Server) untilStop(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		select {
		case <-s.stopping:
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}

// enter lets a caller in, and refuses one that wants a leader where none is.
func (s *Server) enter(ctx context.Context) (context.Context, error) {
	if err := checkVersion(ctx); err != nil {
		return nil, err
	}
	if s.cfg.Access != nil {
		access.From(ctx).At(s.door.address(ctx))
	}
	ctx, c, err := s.door.enter(ctx)
	if err != nil {
		return nil, err
	}
	if s.cfg.Access != nil {
		access.From(ctx).By(c.principal.Tenant, c.principal.Actor())
	}
	if requiresLeader(ctx) && s.leaderlessFor(c.place.Shard) > 0 {
		return nil, rpctypes.ErrGRPCNoLeader
	}
	return ctx, nil
}

// stillLed ends the streams of those that would rather be told than wait, once the
// shard has had no leader for a while. Others keep theirs.
func (s *Server) stillLed(ctx context.Context, shard shards.ShardID) error {
	if requiresLeader(ctx) && s.leaderlessFor(shard) > shards.LeaderlessMax {
		return rpctypes.ErrGRPCNoLeader
	}
	return nil
}

// leaderlessFor is for how long the shard has had no leader as its replica here knows
// it, 0 if it has one; where there is no replica, the request will find out.
func (s *Server) leaderlessFor(shard shards.ShardID) time.Duration {
	replica, _ := s.node.ShardStatus(shard)
	return replica.Leaderless
}

// tell turns an error into etcd's, and logs what is the platform's fault.
func (s *Server) tell(ctx context.Context, method string, err error) error {
	status, fault := toStatus(err)
	if fault && ctx.Err() == nil {
		s.log.Error("request failed", "procedure", method, "err", err)
	}
	if t, ok := grpc.ServerTransportStreamFromContext(ctx).(*told); ok {
		t.tellWait(err)
	}
	return status
}

// enteredStream is a stream whose caller is known.
type enteredStream struct {
	grpc.ServerStream
	ctx context.Context //nolint:containedctx // what a stream is for
}

// Context implements grpc.ServerStream.
func (s *enteredStream) Context() context.Context { return s.ctx }

// isPublic says whether a procedure needs no caller.
func isPublic(method string) bool {
	return method == "/etcdserverpb.Auth/Authenticate" || strings.HasPrefix(method, "/grpc.")
}
