package etcd

import (
	"context"
	"errors"
	"strings"
	"time"

	"connectrpc.com/connect"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/traces"
	"github.com/flotillakv/flotilla/placement/catalog/signin"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// The metadata keys that report a call's cost.
const (
	readUnitsKey  = "flotilla-read-units"
	writeUnitsKey = "flotilla-write-units"
)

// limitKey is the trailer that names the limit behind an error. Clients match etcd's errors exactly, so neither the
// message nor the status details can name it.
const limitKey = "flotilla-limit"

// renewalGrace is how long the token of a rotated key can still renew leases through the JSON gateway. Patroni keeps
// its token after it gets a new password. It logs in again when its watch fails, up to a second after the key
// expires, but treats a rejected renewal as an outage.
const renewalGrace = 2 * time.Second

// call is the intercept.Protocol of one call, over gRPC or JSON. It has no timeout of its own, because Lock and
// Campaign block indefinitely and a Range may read many pages. Each operation has one.
type call struct {
	intercept.Call
	server   *Server
	caller   caller
	operator *signin.Operator // nil unless the caller is an operator

	handler           grpc.UnaryHandler
	request, response any
	err               error
}

// unary is the grpc.UnaryServerInterceptor.
func (s *Server) unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	return s.run(ctx, &call{Procedure: info.FullMethod, request: req, handler: handler})
}

// stream is the grpc.StreamServerInterceptor.
func (s *Server) stream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	_, err := s.run(stream.Context(), &call{
		Procedure: info.FullMethod, Stream: true,
		handler: func(ctx context.Context, _ any) (any, error) {
			return nil, handler(srv, &enteredStream{ServerStream: stream, ctx: ctx, server: s, oneRequest: !info.IsClientStream})
		},
	})
	return err
}

func (s *Server) run(ctx context.Context, c *call) (any, error) {
	c.server, c.Peer, c.Connection = s, s.resolver.address(ctx), connectionOf(ctx)
	disableCompression(ctx)
	if s.cfg.Tracing != nil { // reading metadata allocates
		c.RPCSystem = intercept.SystemGRPC
		if parents := metadata.ValueFromIncomingContext(ctx, traces.ParentKey); len(parents) > 0 {
			c.TraceParent = parents[0]
		}
	}
	s.middleware.Run(ctx, &c.Call, c)
	return c.response, c.err
}

func (c *call) Authenticate(ctx context.Context) (_ *tenancy.Principal, err error) {
	if isPublic(c.Procedure) {
		return nil, nil
	}
	if c.operator, err = c.server.resolver.operator(ctx); err != nil || c.operator != nil {
		return nil, err
	}
	if err := checkVersion(ctx); err != nil {
		return nil, err
	}
	if c.Procedure == pb.Lease_LeaseKeepAlive_FullMethodName && ctx.Value(requestKey{}) != nil && tokenOf(ctx) != "" {
		c.RotationGrace = renewalGrace
	}
	c.caller.principal, c.caller.namespace, err = c.server.resolver.identify(ctx, c.Peer)
	return c.caller.principal, err
}

func (c *call) Handle(ctx context.Context) (err error) {
	switch {
	case c.operator != nil:
		c.response, err = c.server.handleOperator(ctx, c)
	case c.caller.principal != nil:
		c.response, err = c.handleTenant(ctx)
	default:
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		if c.Stream { // a health watch would otherwise delay the shutdown
			defer context.AfterFunc(c.server.middleware.Running(), cancel)()
		}
		c.response, err = c.handler(ctx, c.request)
	}
	return err
}

func (c *call) handleTenant(ctx context.Context) (any, error) {
	s := c.server
	ctx, err := s.resolver.resolveNamespace(ctx, &c.caller)
	if err != nil {
		return nil, err
	}
	if requiresLeader(ctx) && s.leaderlessFor(c.caller.place.Shard) > 0 {
		if replica, _ := s.node.ShardStatus(c.caller.place.Shard); replica.ShardHalted && !c.Stream { // clients close a stream only on the standard etcd error
			return nil, shards.ErrHalted
		}
		return nil, rpctypes.ErrGRPCNoLeader
	}
	if c.Stream {
		// The HTTP/2 stream limit would make clients wait silently, even for unary calls. Streams do pile up: clientv3
		// leaks one for each watch whose context is canceled before the watch is created.
		end, ok := s.streams.Open(c.caller.principal.Tenant, s.cfg.StreamsMax)
		if !ok {
			return nil, rpctypes.ErrGRPCRequestTooManyRequests
		}
		defer end()
		return c.handler(ctx, nil)
	}
	c.Hold = c.caller.answer.Hold
	defer c.Hold.Release()
	response, err := c.handler(ctx, c.request)
	if err == nil {
		err = c.caller.answer.reserve(c.request, response)
	}
	units := make([]string, 2)
	units[0], units[1] = c.Units()
	cost := metadata.MD{readUnitsKey: units[:1:1], writeUnitsKey: units[1:]}
	if err != nil {
		if limit := exceededLimit(err); limit != "" {
			cost.Set(limitKey, limit)
		}
		_ = grpc.SetTrailer(ctx, cost) // the call's own error matters more
		return nil, err
	}
	if err := grpc.SetHeader(ctx, cost); err != nil {
		return nil, err
	}
	if c.Hold.Bytes() == 0 && !c.caller.answer.asJSON {
		return s.sampleSmall(c.Connection, c.caller.principal.Tenant, response), nil
	}
	return c.caller.answer.attach(response), nil
}

func (c *call) Fail(ctx context.Context, err error) (_ connect.Code, internal bool) {
	if c.err, internal = toStatus(err); c.Stream {
		c.err = streamEnd(ctx, c.Procedure, c.err)
	}
	if t, ok := grpc.ServerTransportStreamFromContext(ctx).(*responseMetadata); ok {
		t.setRetryAfter(err)
	}
	return connect.Code(status.Code(c.err)), internal && ctx.Err() == nil
}

// disableCompression stops grpc-go from compressing responses to compressed requests. A compressed copy would not
// count toward the response buffer, and watches could not share encoded events.
func disableCompression(ctx context.Context) {
	stream, ok := grpc.ServerTransportStreamFromContext(ctx).(interface{ RecvCompress() string })
	if ok && stream.RecvCompress() != "" {
		_ = grpc.SetSendCompressor(ctx, encoding.Identity) // all clients support it
	}
}

// streamEnd returns the final error of a stream. Clients do not reconnect after "no leader", so only those that
// require a leader get that error.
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

// leaderlessFor returns how long the local replica has been without a leader. It is 0 if there is a leader or no
// local replica.
func (s *Server) leaderlessFor(shard shards.ShardID) time.Duration {
	replica, _ := s.node.ShardStatus(shard)
	return replica.Leaderless
}

// enteredStream is a stream with an authenticated context.
type enteredStream struct {
	grpc.ServerStream
	ctx        context.Context //nolint:containedctx // grpc.ServerStream requires it
	server     *Server
	oneRequest bool
}

// RecvMsg implements grpc.ServerStream.
func (s *enteredStream) RecvMsg(into any) error {
	return s.server.receive(s.ctx, intercept.InFlight(s.ctx), into, s.ServerStream.RecvMsg, s.oneRequest)
}

// Context implements grpc.ServerStream.
func (s *enteredStream) Context() context.Context { return s.ctx }

// isPublic reports whether a procedure needs no credential.
func isPublic(method string) bool {
	return method == "/etcdserverpb.Auth/Authenticate" || strings.HasPrefix(method, "/grpc.")
}
