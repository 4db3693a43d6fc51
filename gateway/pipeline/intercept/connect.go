package intercept

import (
	"context"
	"net/http"
	"strings"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway/pipeline/apierr"
	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/proto/wire"
	"github.com/flotillakv/flotilla/tenancy"
)

// waitMax is the longest that one request can block.
const waitMax = time.Hour

// Connect returns an option that runs a Connect service for tenants through m.
func (m *Middleware) Connect() connect.Option {
	return connect.WithInterceptors(&interceptor{middleware: m, timeout: retry.TimeoutDefault})
}

// interceptor adapts a Middleware to the Connect library, which also serves gRPC and gRPC-Web.
type interceptor struct {
	middleware *Middleware
	timeout    time.Duration
	operators  *OperatorConfig // nil if the callers are tenants
}

// WrapUnary implements connect.Interceptor.
func (i *interceptor) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (response connect.AnyResponse, err error) {
		c := &connectCall{
			Procedure: req.Spec().Procedure, Peer: req.Peer().Addr, Timeout: i.timeout, Wait: WaitOf(req.Any()),
			header: req.Header(), operators: i.operators,
			next: func(ctx context.Context) (err error) {
				if strings.Contains(req.Header().Get("Content-Type")+req.Peer().Query.Get("encoding"), "json") {
					HoldOf(ctx).Copies(CopiesOfJSON)
				}
				if response, err = next(ctx, req); err != nil {
					return err
				}
				err = ReserveResponse(ctx, messageBytes(response.Any()))
				if err != nil && req.Spec().IdempotencyLevel != connect.IdempotencyNoSideEffects {
					return ErrResponseDropped
				}
				return err
			},
		}
		if c.Wait > 0 {
			c.RequestBytes = messageBytes(req.Any())
			HaveRead(ctx)
			defer TakenWithin(ctx, StallDefault)
		}
		c.traceAs(req.Peer().Protocol)
		var header http.Header
		if i.middleware.Run(ctx, &c.Call, c); c.err != nil {
			header, response, err = c.err.Meta(), nil, c.err
		} else {
			header = response.Header()
		}
		if header.Set(RequestIDHeader, c.ID()); i.operators == nil {
			c.setCost(header)
		}
		return response, err
	}
}

// WrapStreamingHandler implements connect.Interceptor.
func (i *interceptor) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return func(ctx context.Context, conn connect.StreamingHandlerConn) error {
		c := &connectCall{
			Procedure: conn.Spec().Procedure, Peer: conn.Peer().Addr, Stream: true, ResponseHeader: conn.ResponseHeader(),
			header: conn.RequestHeader(), operators: i.operators,
			next: func(ctx context.Context) error { return next(ctx, conn) },
		}
		c.traceAs(conn.Peer().Protocol)
		if i.middleware.Run(ctx, &c.Call, c); c.err != nil {
			return c.err
		}
		return nil
	}
}

// WrapStreamingClient implements connect.Interceptor. It does nothing, because the middleware is for servers.
func (i *interceptor) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return next
}

// connectCall is the Protocol of one Connect call.
type connectCall struct {
	Call
	header    http.Header
	next      func(context.Context) error
	operators *OperatorConfig
	operator  *Operator
	err       *connect.Error
}

func (c *connectCall) Authenticate(ctx context.Context) (_ *tenancy.Principal, err error) {
	caller := Caller{Authorization: c.header.Get("Authorization"), Address: c.Peer, CommonName: commonName(ctx)}
	if c.operators != nil {
		c.operatorSessions = c.operators.Sessions
		c.operator, err = authorizeOperator(ctx, *c.operators, caller, c.Procedure)
		return nil, err
	}
	return c.middleware.Authenticator.Authenticate(ctx, caller)
}

func (c *connectCall) Handle(ctx context.Context) error {
	if c.operator != nil {
		return c.next(c.audited(context.WithValue(ctx, operatorKey{}, *c.operator), "operator:"+c.operator.Name))
	}
	// Only administrators and changes of push targets and triggers are audited, so other calls skip the allocation.
	pushes := strings.HasPrefix(c.Procedure, "/"+flotillav1connect.PushServiceName+"/") ||
		strings.HasPrefix(c.Procedure, "/"+flotillav1connect.TriggerServiceName+"/")
	if p, _ := tenancy.FromContext(ctx); !c.Stream && (pushes || p.Check(tenancy.ActionAdmin, "", tenancy.AllKeys()) == nil) {
		ctx = c.audited(ctx, p.Actor())
	}
	return c.next(ctx)
}

func (c *connectCall) Fail(_ context.Context, err error) (connect.Code, bool) {
	c.err = apierr.ToConnect(err, c.ID())
	return c.err.Code(), apierr.IsInternal(err)
}

// audited attributes the call's changes to actor in the audit log, under a name such as "AdminService.GetTenant".
func (c *connectCall) audited(ctx context.Context, actor string) context.Context {
	name := strings.Replace(c.Procedure[strings.LastIndexByte(c.Procedure, '.')+1:], "/", ".", 1)
	return Audited(ctx, actor, name)
}

// WaitOf returns how long a request asks to block, for example for a lock. It is 0 without a `wait` field.
func WaitOf(message any) time.Duration {
	if m, ok := message.(proto.Message); ok {
		message = m.ProtoReflect().Interface() // unwraps a message whose type is chosen at run time
	}
	req, ok := message.(interface{ GetWait() *durationpb.Duration })
	if !ok {
		return 0
	}
	return min(max(req.GetWait().AsDuration(), 0), waitMax)
}

func messageBytes(message any) int {
	m, _ := message.(proto.Message)
	return wire.Size(m)
}
