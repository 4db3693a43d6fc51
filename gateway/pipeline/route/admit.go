package route

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/access"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/internal/reach"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/wire"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/fault"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

// admitted is a request that passed admission, with its route.
type admitted struct {
	principal *tenancy.Principal
	tenant    tenancy.TenantID
	weight    int
	allowed   tenancy.Permissions
	namespace string
	limits    *tenancy.Limits
	route     namespaces.Route
	request   Request
	// command is set for writes. consistency applies to reads.
	command     *internalv1.Command
	consistency shards.Consistency
	// pinned means that the request must not reach a namespace that has replaced the one in route.
	pinned bool
	// op is the request's row in the operation table. call is set for procedure reads.
	op   *procedure.Op
	call *internalv1.Call
	// requestHash is internal.v1.Command.asked.
	requestHash []byte
	// byPerson is set for a change that is audited only because a signed-in person makes it.
	byPerson bool
	// rewriting is set while the request counts toward its API key's concurrent rewrites.
	rewriting bool
	// refused is the preflight error. The request is still sent, to fetch an earlier attempt's stored response.
	refused error
	// since is when execution started.
	since  time.Time
	timing timing
	// counted meters the operation.
	counted meter.Operation
	tally   tally
	// rowsVisited is the number of procedure rows that were read outside the log.
	rowsVisited uint64
}

// answered records and returns the request's cost.
func (a *admitted) answered(response proto.Message, err error) (cost meter.Cost) {
	if a.counted.Tenant() != nil {
		cost = meter.CostOf(a.op, a.request, response, err).Visiting(a.rowsVisited)
		a.counted.Answered(cost)
		if call := a.timing.call; call != nil {
			a.counted.Rewrote(call.RewrittenBytes())
		}
		a.endRewrite()
	}
	return cost
}

// admit rate-limits, validates, authorizes and routes a request. The caller sets only how metered is counted.
// After an error, nothing was applied.
func (e *Executor) admit(ctx context.Context, op *procedure.Op, req Request, metered meter.Request) (_ admitted, err error) {
	principal, ok := tenancy.FromContext(ctx)
	if !ok {
		return admitted{}, tenancy.ErrUnauthenticated
	}
	if op == nil {
		return admitted{}, fmt.Errorf("%T is not a tenant operation", req)
	}
	moveTTLKeys(op, req)
	bytes := meter.RequestBytes(op, req)
	metered.Class, metered.Bytes = meter.ClassOf(op, req), bytes
	metered.Message, metered.Connection = req, intercept.ConnectionOf(ctx)
	namespace, tally := cmp.Or(req.GetNamespace(), tenancy.DefaultNamespace), tallyOf(ctx, &metered)
	defer func() {
		if err != nil {
			e.trackUnexecuted(ctx, op, req, namespace, tally, err)
		}
	}()
	counted, err := e.meter.AdmitRequest(ctx, principal, metered)
	if err != nil {
		return admitted{}, err
	}
	if err := tenancy.ValidateName("namespace", namespace); err != nil {
		return admitted{}, err
	}
	e.logAsked(ctx, namespace)
	a := admitted{principal: principal, tenant: principal.Tenant, weight: max(principal.Weight, 1), allowed: principal.Permissions, namespace: namespace, limits: &principal.Limits, op: op, request: req, counted: counted, tally: tally}
	if err := a.limits.CheckRequest(bytes, func() int { return wire.Size(req) }); err != nil {
		return admitted{}, err
	}
	if err := a.check(); err != nil {
		return admitted{}, err
	}
	if err := a.allow(); err != nil {
		return admitted{}, err
	}
	if err := a.admitTTLs(); err != nil {
		return admitted{}, err
	}
	if a.route, err = e.catalog.Route(ctx, principal.Tenant, namespace); err != nil {
		return admitted{}, err
	}
	// After a wait has failed, clients repeat it as an ordinary read. A timeout would keep them on this node.
	if op.Waits() && e.router.isCutOff(a.route.Shard) && !isInQueue(ctx) {
		return admitted{}, reach.ErrCutOff
	}
	a.address()
	level := e.router.cfg.Level()
	needs := max(a.op.Level, a.command.GetLevel())
	if a.command == nil { // an older node would ignore the new fields of a read
		needs = a.op.LevelFor(a.request)
	}
	if level < needs {
		return admitted{}, &shards.LevelError{Needs: needs, Has: level}
	}
	if err := e.preflight(ctx, &a); err != nil {
		return admitted{}, err
	}
	rewrites := metered.Class == meter.Unsized && meter.Rewrites(op, req)
	if rewrites {
		a.timing.rewriteRate = uint64(a.limits.BytesPerSecond)
	}
	a.attachLimits(level)
	a.restrict()
	a.restrictSending()
	a.nameActor()
	a.compare()
	a.chooseLease()
	a.fence()
	if err := a.dropUnknownFields(); err != nil {
		return admitted{}, err
	}
	if err := e.admitPerson(&a); err != nil {
		return admitted{}, err
	}
	if rewrites { // comes last, so that no rejection has to undo it
		a.rewriting, err = counted.BeginRewrite()
	}
	return a, err
}

// logAsked records the namespace in the access log.
func (e *Executor) logAsked(ctx context.Context, namespace string) {
	if e.router.cfg.Logged {
		access.From(ctx).Asks(namespace)
	}
}

// compare makes the shard detect a different request with the same ID. The caller's fields must not change
// afterward.
func (a *admitted) compare() {
	if a.command != nil && a.requestID() != "" {
		a.command.Compared, a.command.Asked = true, a.requestHash
	}
}

// requestID returns the request ID, or "" if there is none.
func (a *admitted) requestID() string {
	if req, ok := a.request.(interface{ GetRequestId() string }); ok {
		return req.GetRequestId()
	}
	return ""
}

// attachLimits adds the tenant limits that the shard enforces to the command.
func (a *admitted) attachLimits(level uint32) {
	if a.command == nil {
		return
	}
	if level >= machine.LevelTenants {
		a.command.Tenant = uint64(machine.TenantKeyOf(a.tenant))
	}
	if a.op.Limits&procedure.MaxStored != 0 {
		a.command.KeysMax, a.command.StoredBytesMax = uint64(a.limits.KeysMax), uint64(a.limits.StoredBytesMax)
	}
	if a.op.Limits&procedure.MaxMessages != 0 {
		a.command.MessagesMax = uint64(a.limits.MessagesMax)
	}
	if a.op.Limits&procedure.History != 0 && a.limits.HistorySeconds > tenancy.HistorySecondsMin {
		a.command.HistorySeconds = uint64(a.limits.HistorySeconds)
	}
}

// restrict adds the caller's permissions to a command that attaches to or revokes a lease, because only the shard
// knows what is attached. It also adds them if the caller may check a rate limit but not reset it. Unrestricted
// permissions are omitted.
func (a *admitted) restrict() {
	if a.command == nil {
		return
	}
	touches := false
	for op, part := range machine.Parts(a.op, a.request) {
		touches = touches || op.TouchesLease(part) || machine.TTLOf(part) != nil || a.mayOnlyCheck(part)
	}
	if !touches {
		return
	}
	if !a.allowed.Everywhere(tenancy.ActionWrite, a.namespace) {
		a.command.Writable = &internalv1.KeyPrefixes{Prefixes: a.allowed.Prefixes(tenancy.ActionWrite, a.namespace)}
	}
	for _, p := range machine.OnLeases() {
		if !a.allowed.Everywhere(p.OnLease, a.namespace) {
			names := a.allowed.Prefixes(p.OnLease, a.namespace)
			a.command.Touchable = append(a.command.Touchable, &internalv1.ProcedureNames{
				Procedure: uint32(p.ID), Names: &internalv1.KeyPrefixes{Prefixes: names},
			})
		}
	}
}

// mayOnlyCheck reports whether a request checks a rate limit that the caller may not reset.
func (a *admitted) mayOnlyCheck(part proto.Message) bool {
	check, ok := part.(*flotillav1.CheckRateLimitRequest)
	return ok && !a.allowed.Allow(tenancy.ActionWrite, a.namespace, tenancy.OneKey([]byte(check.GetLimit().GetName())))
}

// nameActor adds the caller's name to a command that records it.
func (a *admitted) nameActor() {
	if a.command == nil {
		return
	}
	for op := range machine.Parts(a.op, a.request) {
		if op.RecordsActor {
			a.command.Actor = a.principal.Actor()
			return
		}
	}
}

// restrictSending adds the queues that the caller may send to, unless it may send to all. Operations that trigger
// or show a schedule need them, because only the shard knows the schedule's queue.
func (a *admitted) restrictSending() {
	if !a.op.Sends { // never set for the parts of a transaction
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
	default:
		a.command.Sendable = &internalv1.KeyPrefixes{Prefixes: names}
	}
}

// address puts the route into the command, if there is one.
func (a *admitted) address() {
	if a.command != nil {
		a.command.NamespaceId, a.command.Epoch = uint64(a.route.Namespace), a.route.Epoch
	}
}

// check validates a request against the tenant's limits, clears the fields that commands omit, and prepares the
// command or read.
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
	if machine.ReadOnly(a.op, a.request) { // read-only transactions skip the log too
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

// clearNamespace clears the namespace name, because shards identify namespaces by ID.
func clearNamespace(req Request) {
	switch r := req.(type) { // avoids reflection for the most frequent types
	case *flotillav1.GetRequest:
		r.Namespace = ""
	case *flotillav1.PutRequest:
		r.Namespace = ""
	default:
		m := req.ProtoReflect()
		m.Clear(m.Descriptor().Fields().ByName("namespace"))
	}
}

// checkCalled validates and fills the procedure operations in a transaction, and sets its feature level.
func (a *admitted) checkCalled(txn *flotillav1.TxnRequest) error {
	a.command.Level = a.op.LevelFor(txn)
	fills := false
	for op, part := range machine.Parts(a.op, txn) {
		if op == nil {
			return &mvcc.InvalidError{Field: "operation", Message: "is not supported by this server version"}
		}
		fills = fills || op.Fills(part)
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
		if op.Fills(part) {
			if err := op.Fill(part, a.filling()); err != nil {
				return err
			}
		}
		op.SetSender(part, senderOf(a.principal))
		if err := op.Check(part); err != nil {
			return err
		}
		a.command.Level = max(a.command.GetLevel(), op.LevelFor(part))
	}
	return nil
}

// fence makes the replicas check the fence of a compaction, grant or revocation. They ignore it in a command without this level,
// because old log entries must keep their meaning.
func (a *admitted) fence() {
	if a.op.FenceLevel == 0 {
		return
	}
	if req, ok := a.request.(interface{ GetFence() *flotillav1.Fence }); ok && req.GetFence() != nil {
		a.command.Level = a.op.FenceLevel
	}
}
