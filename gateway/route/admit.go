package route

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/catalog"
	"github.com/flotillakv/flotilla/gateway/access"
	"github.com/flotillakv/flotilla/gateway/meter"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/fault"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

// admitted is a request that may be run, and where.
type admitted struct {
	principal *tenancy.Principal
	tenant    tenancy.TenantID
	weight    int
	allowed   tenancy.Permissions
	namespace string
	limits    *tenancy.Limits
	route     catalog.Route
	request   Request
	// command is set for a mutation, consistency holds for a read.
	command     *internalv1.Command
	consistency shards.Consistency
	// op is the request's row in the table of operations, and call is set for a call that reads.
	op   *procedure.Op
	call *internalv1.Call
	// said is internal.v1.Command.asked.
	said []byte
	// refused is why the request was refused by its judgement. It is sent for the answer that may be
	// kept of an earlier attempt.
	refused error
	// since is when it began to be run.
	since  time.Time
	timing timing
	// counted is the operation as it is counted.
	counted meter.Operation
	// rowsVisited is how many rows of procedures were read for it, outside the log.
	rowsVisited uint64
}

// answered counts what the request has cost.
func (a *admitted) answered(response proto.Message, err error) {
	if a.counted.Tenant() != nil {
		a.counted.Answered(meter.CostOf(a.op, a.request, response, err).Visiting(a.rowsVisited))
	}
}

// An admission admits requests by their number and their bytes: (*meter.Meter).Admit, or AdmitEach.
type admission func(m *meter.Meter, ctx context.Context, p *tenancy.Principal, requests, bytes int) (meter.Operation, error)

// admit admits a request, checks it and finds its shard. requests is how many it counts as.
// What it refuses was not applied.
func (e *Executor) admit(ctx context.Context, op *procedure.Op, req Request, requests int, let admission) (admitted, error) {
	principal, ok := tenancy.FromContext(ctx)
	if !ok {
		return admitted{}, tenancy.ErrUnauthenticated
	}
	if op == nil {
		return admitted{}, fmt.Errorf("tenants cannot ask for a %T", req)
	}
	bytes := meter.RequestBytes(op, req)
	counted, err := let(e.meter, ctx, principal, requests, bytes)
	if err != nil {
		return admitted{}, err
	}
	namespace := req.GetNamespace()
	if namespace == "" {
		namespace = tenancy.DefaultNamespace
	}
	if err := tenancy.ValidateName("namespace", namespace); err != nil {
		return admitted{}, err
	}
	e.logAsked(ctx, namespace)
	a := admitted{principal: principal, tenant: principal.Tenant, weight: max(principal.Weight, 1), allowed: principal.Permissions, namespace: namespace, limits: &principal.Limits, op: op, request: req, counted: counted}
	if err := a.limits.CheckRequest(bytes, func() int { return proto.Size(req) }); err != nil {
		return admitted{}, err
	}
	if err := a.check(); err != nil {
		return admitted{}, err
	}
	if err := a.allow(); err != nil {
		return admitted{}, err
	}
	if a.route, err = e.catalog.Route(ctx, principal.Tenant, namespace); err != nil {
		return admitted{}, err
	}
	a.address()
	level := e.router.cfg.Level()
	needs := max(a.op.Level, a.command.GetLevel())
	if a.call != nil { // an older node would answer a read as if it did not have the new fields
		needs = a.op.LevelFor(a.request)
	}
	if level < needs {
		return admitted{}, &shards.LevelError{Needs: needs, Has: level}
	}
	if err := e.judge(ctx, &a); err != nil {
		return admitted{}, err
	}
	a.tellLimits(level)
	if level >= machine.LevelCallers {
		a.restrict()
	}
	a.restrictSending(level)
	if level >= machine.LevelCompared {
		a.compare()
	}
	if level >= machine.LevelServices && a.command.GetCompared() {
		a.command.Asked = a.said
	}
	a.chooseLease()
	a.fence()
	return a, nil
}

// logAsked has the access log say what a call asked for.
func (e *Executor) logAsked(ctx context.Context, namespace string) {
	if e.router.cfg.Logged {
		access.From(ctx).Asks(namespace)
	}
}

// compare has the shard tell the request from others with the same id. What the caller has
// sent must not be changed from here on.
func (a *admitted) compare() {
	if a.command == nil {
		return
	}
	a.command.Compared = a.requestID() != ""
}

// requestID is empty for a request without.
func (a *admitted) requestID() string {
	if req, ok := a.request.(interface{ GetRequestId() string }); ok {
		return req.GetRequestId()
	}
	return ""
}

// tellLimits puts into a command those of the tenant's limits that its shard has to keep to, as far as all replicas know them.
func (a *admitted) tellLimits(level uint32) {
	if a.command == nil {
		return
	}
	if a.op.Tells&procedure.MaxStored != 0 && level >= machine.LevelQuotas {
		a.command.KeysMax, a.command.StoredBytesMax = uint64(a.limits.KeysMax), uint64(a.limits.StoredBytesMax)
	}
	if a.op.Tells&procedure.MaxMessages != 0 && level >= machine.LevelQueues {
		a.command.MessagesMax = uint64(a.limits.MessagesMax)
	}
	if a.op.Tells&procedure.History != 0 && level >= machine.LevelHistorySeconds && a.limits.HistorySeconds > tenancy.HistorySecondsMin {
		a.command.HistorySeconds = uint64(a.limits.HistorySeconds)
	}
}

// restrict puts into a command that attaches something to a lease, or ends one, which keys
// the caller may write, and what it may touch of procedures', if that is not all: only the
// shard knows what the lease has.
func (a *admitted) restrict() {
	touches := false
	for op, part := range machine.Parts(a.op, a.request) {
		touches = touches || op.TouchesLease(part)
	}
	if a.command == nil || !touches {
		return
	}
	if writable := a.allowed.Prefixes(tenancy.ActionWrite, a.namespace); !writable.All() {
		a.command.Writable = &internalv1.KeyPrefixes{Prefixes: writable}
	}
	for _, p := range machine.OnLeases() {
		if names := a.allowed.Prefixes(p.OnLease, a.namespace); !names.All() {
			a.command.Touchable = append(a.command.Touchable, &internalv1.ProcedureNames{
				Procedure: uint32(p.ID), Names: &internalv1.KeyPrefixes{Prefixes: names},
			})
		}
	}
}

// restrictSending puts into a command, or a call, that may have a schedule send, or shows what it does, which queues the
// caller may send to, if that is not every one: only the shard knows the queue of a schedule.
func (a *admitted) restrictSending(level uint32) {
	if !a.op.Sends { // transactions have none of these
		return
	}
	actions := tenancy.ActionQueueSend
	if a.op.Inspects {
		actions |= tenancy.ActionInspect
	}
	names := a.allowed.Prefixes(actions, a.namespace)
	switch {
	case names.All():
	case a.call != nil:
		a.call.Sendable = &internalv1.KeyPrefixes{Prefixes: names}
	case level >= machine.LevelSendable:
		a.command.Sendable = &internalv1.KeyPrefixes{Prefixes: names}
	}
}

// address puts the route into the command, if there is one.
func (a *admitted) address() {
	if a.command != nil {
		a.command.NamespaceId, a.command.Epoch = uint64(a.route.Namespace), a.route.Epoch
	}
}

// check holds a request to the tenant's limits, clears what a command does not
// carry, and fills in how it is run.
func (a *admitted) check() error {
	if a.op.IsCall {
		return a.checkCall()
	}
	clearNamespace(a.request)
	if put, ok := a.request.(*flotillav1.PutRequest); ok && fault.UnfencedPuts() {
		put.Fence = nil
	}
	err := a.op.CheckWithin(a.request, mvcc.Limits{
		KeyBytesMax: a.limits.KeyBytesMax, ValueBytesMax: a.limits.ValueBytesMax, TxnOperationsMax: a.limits.TxnOperationsMax,
	})
	if err != nil {
		return err
	}
	if machine.ReadOnly(a.op, a.request) { // a transaction would cost an entry of the log
		if read, ok := a.request.(interface{ GetSerializable() bool }); ok && read.GetSerializable() {
			a.consistency = shards.Serializable
		}
		return nil
	}
	a.command = machine.CommandOf(a.request, a.limits)
	if txn, ok := a.request.(*flotillav1.TxnRequest); ok {
		return a.checkCalled(txn)
	}
	return nil
}

// clearNamespace clears the name of a request's namespace, which is known by its number from here on.
func clearNamespace(req Request) {
	switch r := req.(type) { // the most frequent ones without reflection
	case *flotillav1.GetRequest:
		r.Namespace = ""
	case *flotillav1.PutRequest:
		r.Namespace = ""
	default:
		m := req.ProtoReflect()
		m.Clear(m.Descriptor().Fields().ByName("namespace"))
	}
}

// checkCalled checks the operations of procedures in a transaction, fills them in, and says what level they take.
func (a *admitted) checkCalled(txn *flotillav1.TxnRequest) error {
	fills := false
	for op := range machine.Parts(a.op, txn) {
		if op == nil {
			return &mvcc.InvalidError{Field: "operation", Message: "is none that this version knows"}
		}
		fills = fills || op.Fill != nil
	}
	if fills && a.requestID() != "" {
		if err := a.remember(txn); err != nil {
			return err
		}
	}
	for op, part := range machine.Parts(a.op, txn) {
		if !op.IsCall {
			continue
		}
		if op.Fill != nil {
			if err := op.Fill(part, a.filling()); err != nil {
				return err
			}
		}
		op.SetSender(part, senderOf(a.principal))
		if err := op.Check(part); err != nil {
			return err
		}
		// Before it transactions had none of these.
		a.command.Level = max(a.command.GetLevel(), op.LevelFor(part), machine.LevelQueues)
	}
	return nil
}

// fence has all replicas look at a fence, or none, also while some are of a version that
// knows no fences of such requests: see machine.LevelFences.
func (a *admitted) fence() {
	if a.op.FenceLevel == 0 {
		return
	}
	if req, ok := a.request.(interface{ GetFence() *flotillav1.Fence }); ok && req.GetFence() != nil {
		a.command.Level = a.op.FenceLevel
	}
}
