package intercept

import (
	"context"
	"crypto/rand"
	"log/slog"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"connectrpc.com/connect"

	"github.com/flotillakv/flotilla/gateway/pipeline/access"
	"github.com/flotillakv/flotilla/gateway/pipeline/apierr"
	"github.com/flotillakv/flotilla/gateway/pipeline/inflight"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/top"
	"github.com/flotillakv/flotilla/gateway/pipeline/traces"
	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	"github.com/flotillakv/flotilla/placement/catalog/audit"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// RequestIDHeader carries the ID that identifies a call in logs and errors.
	RequestIDHeader = "Flotilla-Request-Id"
	// TimeoutMax is the longest timeout that a client can set for a unary call.
	TimeoutMax = time.Minute
)

// Config holds the dependencies of a Middleware.
type Config struct {
	Authenticator *Authenticator
	// Meter counts each tenant's connections. It may be nil.
	Meter   *meter.Meter
	Metrics *Metrics
	Log     *slog.Logger
	// Tracing creates a span for each sampled call. It may be nil.
	Tracing *traces.Tracer
	// Top summarizes recent traffic. It may be nil.
	Top *top.Tracker
	// InFlight limits the memory of calls in progress. It may be nil.
	InFlight *inflight.Limiter
}

// Middleware runs the calls of one server. It is safe for concurrent use.
type Middleware struct {
	Config
	running context.Context //nolint:containedctx // lets waiting calls use context.AfterFunc instead of a goroutine each
	stop    context.CancelFunc
}

// NewMiddleware returns a Middleware.
func NewMiddleware(cfg Config) *Middleware {
	running, stop := context.WithCancel(context.Background()) //nolint:forbidigo // the server outlives every call
	return &Middleware{cfg, running, stop}
}

// Stop interrupts blocking calls and streams with shards.ErrStopping, so that clients move to another node.
func (m *Middleware) Stop() { m.stop() }

// Running returns a context that Stop cancels.
func (m *Middleware) Running() context.Context { return m.running }

// Protocol is the protocol-specific part of one call.
type Protocol interface {
	// Authenticate reads the caller's credential and has the Authenticator verify it. The principal is nil if the
	// call is allowed without a tenant, as those of operators and health checks are.
	Authenticate(ctx context.Context) (*tenancy.Principal, error)
	// Handle translates the request, runs it, and produces the response.
	Handle(ctx context.Context) error
	// Fail produces the error response. It returns the code to record, and whether the error is an internal one,
	// which is hidden from the caller and must be logged.
	Fail(ctx context.Context, err error) (code connect.Code, internal bool)
}

// Call describes one call to the middleware. Protocols embed it, so that a call needs only one allocation.
type Call struct {
	// Procedure is a metric label, so it must come from a fixed set and never from the caller's text.
	Procedure string
	// Peer is the client's address.
	Peer string
	// Stream is true if the call lasts as long as its caller wants. Each of its operations is metered separately.
	Stream bool
	// Timeout applies to a unary call whose client sets no deadline. If it is zero, the call as a whole has no limit.
	Timeout time.Duration
	// Wait is how long the request asks to block. It extends the timeout, and makes the handler run inside Block.
	Wait time.Duration
	// RequestBytes is the size of a request that blocks.
	RequestBytes int
	// ResponseHeader receives the request ID before the handler runs. It may be nil.
	ResponseHeader http.Header
	// Connection and Hold are set by protocols that do not use NewHTTPServer. See HoldOf.
	Connection *meter.Connection
	Hold       *unread.Hold
	// RotationGrace is how long after the end of its overlap a rotated API key is still accepted for this call.
	RotationGrace time.Duration
	// TraceParent is the client's W3C traceparent header, if any. RPCSystem names the protocol in spans, except for an HTTPCall.
	TraceParent, RPCSystem string

	// http is the HTTPCall that embeds this call, if any.
	http       *HTTPCall
	middleware *Middleware
	cost       *meter.Call
	inFlight   *inflight.Call
	id         string
	idOnce     sync.Once
	// certificate is set if the client certificate authenticated the call.
	certificate *certificate
	// operatorSessions is set for the call of an operator, whose middleware has no Authenticator.
	operatorSessions Sessions
	// address is Peer, parsed on first use.
	address     netip.Addr
	addressOnce sync.Once
	// tracked is the authenticated caller, if it is a tenant.
	tracked *tenancy.Principal
	top     top.Call
}

type callKey struct{}

func callFrom(ctx context.Context) *Call {
	c, _ := ctx.Value(callKey{}).(*Call)
	return c
}

// ConnectionOf returns the connection of a call, or nil if it has none.
func ConnectionOf(ctx context.Context) *meter.Connection {
	if c := callFrom(ctx); c != nil && c.Connection != nil {
		return c.Connection
	}
	return meter.ConnectionFrom(ctx)
}

// InFlight returns a tenant's call as its limits count it. It is nil if there are no limits.
func InFlight(ctx context.Context) *inflight.Call {
	if c := callFrom(ctx); c != nil {
		return c.inFlight
	}
	return nil
}

// Run runs one call.
func (m *Middleware) Run(ctx context.Context, c *Call, p Protocol) {
	var code connect.Code
	ctx, span := m.Tracing.Begin(ctx, c.TraceParent, "HTTP")
	if span != nil {
		c.describeRequest(span)
		defer func() {
			c.describeOutcome(span, code)
			span.End()
		}()
	}

	start, logged := time.Now(), access.From(ctx)
	c.middleware, c.id = m, RequestID(ctx)
	ctx = context.WithValue(ctx, callKey{}, c)
	if c.ResponseHeader != nil {
		c.ResponseHeader.Set(RequestIDHeader, c.ID())
	}
	if logged != nil {
		logged.Is(c.Procedure, c.ID())
		logged.At(c.Peer)
	}

	c.Connection.Begin()
	defer c.Connection.End()
	if c.Stream {
		open := m.Metrics.streams.WithLabelValues(c.Procedure)
		open.Inc()
		defer open.Dec()
	}

	err := m.handle(ctx, c, p)
	if err != nil {
		var internal bool
		if code, internal = p.Fail(ctx, err); internal {
			c.LogInternal(err)
		}
	}

	duration := time.Since(start)
	m.track(ctx, c, duration, err)
	m.Metrics.observe(c.Procedure, code, duration)
	if logged != nil {
		logged.Is(c.Procedure, c.ID()) // some protocols name the procedure in the body
		logged.Ended(codeName(code))
	}
	if m.Log.Enabled(ctx, slog.LevelDebug) {
		m.Log.Debug("rpc", "procedure", c.Procedure, "code", codeName(code), "duration", duration, "request_id", c.ID(), "peer", c.Peer)
	}
}

func (m *Middleware) handle(ctx context.Context, c *Call, p Protocol) (err error) {
	defer Recovered(&err)
	if !c.Stream && c.Timeout > 0 {
		timeout := c.Timeout + c.Wait
		if deadline, ok := ctx.Deadline(); ok {
			timeout = min(time.Until(deadline), TimeoutMax+c.Wait)
		}
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	if err := m.checkServing(ctx); err != nil {
		return err
	}
	principal, err := p.Authenticate(ctx)
	if err != nil {
		return err
	}
	if principal == nil {
		return p.Handle(ctx)
	}
	c.tracked = principal
	if c.Stream && c.certificate != nil {
		c.certificate.streams.Add(1)
		defer c.certificate.streams.Add(-1)
	}
	if ctx, err = m.Authenticator.Enter(ctx, principal, m.Meter, ConnectionOf(ctx)); err != nil {
		return err
	}
	if c.inFlight = inflight.From(ctx); c.inFlight != nil { // the protocol had to read the request first
		err = c.inFlight.Authenticated(ctx, principal.Tenant)
	} else {
		c.inFlight, err = m.InFlight.BeginAs(ConnectionOf(ctx), principal.Tenant)
		defer c.inFlight.End()
	}
	if err == nil && c.Stream {
		err = c.inFlight.Last()
	}
	if err != nil {
		return err
	}
	if !c.Stream {
		ctx, c.cost = meter.WithCall(ctx)
	}
	if c.Wait > 0 {
		return Block(ctx, c.RequestBytes, p.Handle)
	}
	return p.Handle(ctx)
}

// upgradeDisconnectDelay gives a rejected call time to deliver its error.
const upgradeDisconnectDelay = time.Second

// checkServing rejects all calls on the ports of tenants while the node waits for an upgrade. It also closes their connections,
// because a client behind a load balancer would otherwise never reach another node.
func (m *Middleware) checkServing(ctx context.Context) error {
	if m.Authenticator == nil || m.Authenticator.serving == nil {
		return nil
	}
	err := m.Authenticator.serving()
	if err == nil {
		return nil
	}
	if connection := ConnectionOf(ctx); connection != nil {
		time.AfterFunc(upgradeDisconnectDelay, func() {
			if m.Authenticator.serving() != nil {
				connection.Disconnect()
			}
		})
	}
	return err
}

// ID returns the request ID. It is generated on first use, because most etcd calls never need one.
func (c *Call) ID() string {
	c.idOnce.Do(func() {
		if c.id == "" {
			c.id = rand.Text()
		}
	})
	return c.id
}

// Units returns the read and write units that a unary call has used so far.
func (c *Call) Units() (read, write string) {
	if c.cost == nil {
		return "0", "0"
	}
	return c.cost.Units()
}

func (c *Call) setCost(header http.Header) {
	read, write := c.Units()
	header.Set(meter.ReadUnitsHeader, read)
	header.Set(meter.WriteUnitsHeader, write)
}

// LogInternal logs an error of which the caller sees only the request ID.
func (c *Call) LogInternal(err error) {
	c.middleware.Log.Error("request failed", "procedure", c.Procedure, "request_id", c.ID(), "err", err)
}

// OperationError converts the error of one operation in a batch or stream, and logs it if it is internal.
func OperationError(ctx context.Context, err error) *flotillav1.Error {
	c := callFrom(ctx)
	converted := apierr.ToProto(err, c.ID())
	if converted.GetInfo().GetReason() == flotillav1.Reason_REASON_INTERNAL {
		c.LogInternal(err)
	}
	return converted
}

// Audited returns a context whose audit log entries name an actor and an action, with the address and request ID of its call.
func Audited(ctx context.Context, actor, action string) context.Context {
	act := audit.Act{Actor: actor, Procedure: action}
	if c := callFrom(ctx); c != nil {
		act.Address, act.RequestID = c.Peer, c.ID()
	}
	return audit.WithAct(ctx, act)
}

// WithRequestID returns the request ID of ctx, and adds one if there is none.
func WithRequestID(ctx context.Context) (context.Context, string) {
	if callFrom(ctx) == nil {
		ctx = context.WithValue(ctx, callKey{}, new(Call))
	}
	return ctx, RequestID(ctx)
}

// RequestID returns the request ID of ctx, or "" outside a call.
func RequestID(ctx context.Context) string {
	if c := callFrom(ctx); c != nil {
		return c.ID()
	}
	return ""
}
