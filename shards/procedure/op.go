package procedure

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/anypb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/wire"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// callLevel is the lowest feature level that the command of a call declares. Nodes serve clients from this level on, but a shard can
// briefly lag behind the cluster. The declared level keeps such a shard from applying a new call by older rules (see Tx.Level).
const callLevel = 12

// Declaration describes an operation with request type R.
type Declaration[R proto.Message] struct {
	// Number identifies the operation within its procedure. The number is stored in the log, so its meaning must never change.
	Number uint8
	// Level is the feature level that introduced the operation, if the last release does not have it. A gateway rejects the
	// operation until the cluster has reached that level.
	Level uint32
	// LevelOf returns the feature level that the fields of a particular request require. It is nil if no request needs a
	// higher level than the operation itself.
	LevelOf func(R) uint32
	// Access lists the permissions that a request needs. Simple key operations set Action instead, which avoids allocating a
	// slice. The caller then needs that action on the range that Span returns. If Span is nil, it needs the action on the key
	// that Key returns, and if Key is also nil, on all keys. A write that returns previous values also requires the read
	// permission.
	Access func(R) []Access
	Action tenancy.Action
	Span   func(R) tenancy.Span
	// Key returns the key that a request addresses. It is nil for operations on several keys. Requests with the same key are
	// processed in order.
	Key func(R) []byte
	// Fill, if set, runs at the gateway before validation. It adds data to the request that replicas might otherwise compute
	// differently, such as time zone rules.
	Fill func(R, Filling) error
	// Fills, if set, selects the requests that need Fill. Filling changes how retries are recognized, so an operation that
	// gains a Fill function must exclude the requests that older gateways accept.
	Fills func(R) bool
	// Preflight runs at the gateway after authorization. It performs checks that are slow, or on which replicas could disagree.
	// It either rejects the request, or records in the request which stored data the check relied on, because that data may
	// change before the request is applied. Ask returns the read request whose response Preflight needs, or nil if it needs none.
	Preflight func(req R, answer proto.Message) error
	Ask       func(R) proto.Message
	// Reveals returns the permissions that the caller needs because the result of Preflight discloses stored data. Reveals may be
	// nil.
	Reveals func(req R, answer proto.Message) []Access
	// Check validates the structure of a request. A write that is subject to the tenant's limits sets CheckWithin instead of
	// Check.
	Check       func(R) error
	CheckWithin func(R, mvcc.Limits) error
	// FreesSpace is true if the operation is allowed even on a nearly full disk, and in a namespace that has reached its quota.
	FreesSpace bool
	// Frequent is true if clients send the operation at high rates, and never reuse its request ID much later. A busy shard then
	// keeps less about the request IDs that SDKs generate, and may reject a late retry. Never set it for an operation that waits
	// or releases something.
	Frequent bool
	// Inspects is true if the operation only displays state. Such an operation is also allowed for a caller that has
	// tenancy.ActionInspect on the same names.
	Inspects bool
	// Sends is true if the operation sends to a queue that the request does not name, or shows messages that are meant for such a
	// queue. The operation checks the permission for that queue itself, with Env.MaySend.
	Sends bool
	// RecordsActor is true if the operation stores the identity of its caller. See Tx.Actor.
	RecordsActor bool
	// Audit, if set, returns the subject and the detail of the audit log entry for a completed operation. It returns an empty
	// subject if nothing changed. The response that it is given is nil if the request is a retry whose original response was
	// too large to store.
	Audit func(req R, answer proto.Message) (subject, detail string)
	// ReturnsValue is true if the response to a write contains stored data, which is then billed like a read.
	ReturnsValue bool
	// Messages, if set, returns the number of queue messages sent or received, for billing.
	Messages func(answer proto.Message) int
	// Attributes calls visit with the attributes of each message that a request sends, whether immediately or later. See
	// Op.SetSender.
	Attributes func(req R, visit func(map[string]string))

	// Bytes returns the size of a request's keys and values. If Bytes is nil, the size of the whole request is used, or
	// numberBytes for a key or lease request.
	Bytes func(R) int

	// The following fields apply only to key and lease requests, which are declared with the function Request.

	// Reads marks a read-only operation.
	Reads bool
	// StoresNothing is true if the operation stores no value. Such an operation is allowed even on a node that accepts only
	// deletions.
	StoresNothing bool
	// Limits selects the tenant limits that the command carries.
	Limits Limits
	// FenceLevel is the feature level from which replicas check the fencing token of this operation's requests. It is 0 if they
	// have always checked it.
	FenceLevel uint32
	// EndsLease is true if the operation revokes a lease, which removes everything that is attached to the lease.
	EndsLease bool
}

// Limits is a set of flags, each of which names a tenant limit. Shards do not know a tenant's limits, so each command carries the
// limits that it needs.
type Limits uint8

const (
	// MaxStored is the namespace's storage quota.
	MaxStored Limits = 1 << iota
	// MaxMessages is how many messages a queue may hold.
	MaxMessages
	// History is the limit on how long old revisions stay readable.
	History
)

// Use is an operation's billable usage, apart from request bytes.
type Use struct {
	// Returned is the number of bytes of stored data in the response. It is -1 if the request did not ask for stored data.
	Returned int
	// Deleted counts the deleted keys.
	Deleted uint64
	// Messages counts the messages sent or received.
	Messages int
}

// A QuoteError is a Preflight error that quotes stored data.
type QuoteError struct {
	// Quoting is the error that includes the stored data. It is returned to callers that have the permissions in Access. Plain
	// is returned to all other callers.
	Quoting, Plain error
	Access         []Access
}

// Error returns the text of e.Plain, which quotes no stored data.
func (e *QuoteError) Error() string { return e.Plain.Error() }

// A Filling holds the information about a request's context that the gateway passes to Declaration.Fill.
type Filling struct {
	Now time.Time
	// Caller returns the name of the caller's credential, in the form that the audit log uses.
	Caller func() string
	// KeyName is the name of the caller's API key. It is empty for other credentials.
	KeyName string
	// Random returns cryptographically random bytes. It may be nil if the request is only validated.
	Random func(size int) []byte
}

// FreeingSpace returns a copy of the declaration with FreesSpace set.
func (d Declaration[R]) FreeingSpace() Declaration[R] {
	d.FreesSpace = true
	return d
}

// Inspecting returns a copy of the declaration with Inspects set.
func (d Declaration[R]) Inspecting() Declaration[R] {
	d.Inspects = true
	return d
}

// Op describes one operation. Its function fields take any proto.Message, but must be called only with the operation's own
// request type.
type Op struct {
	Level      uint32
	FreesSpace bool
	// Frequent, Inspects, Sends and RecordsActor are copies of the Declaration fields with the same names.
	Frequent, Inspects, Sends, RecordsActor bool
	// Key returns the single key that a request touches. It returns nil if the request touches no key, or may touch several keys.
	Key func(proto.Message) []byte
	// Fill is Declaration.Fill. It is nil if the gateway adds no data to the operation's requests.
	Fill func(proto.Message, Filling) error
	// Check validates a request's structure. CheckWithin also enforces the tenant's limits.
	Check       func(proto.Message) error
	CheckWithin func(proto.Message, mvcc.Limits) error
	// Preflight is Declaration.Preflight, and may be nil. Ask returns the read request whose response Preflight needs, or nil if
	// it needs none.
	Preflight func(req, answer proto.Message) error
	Ask       func(proto.Message) proto.Message
	// Reveals returns the permissions that the caller needs because Preflight's result discloses stored data. See
	// Declaration.Reveals.
	Reveals func(req, answer proto.Message) []Access
	// Audit returns the subject and detail of the audit log entry for a completed operation. It is nil for operations that are
	// not audited.
	Audit func(req, answer proto.Message) (subject, detail string)
	// Present is that of the operation's procedure. It may be nil.
	Present func(response proto.Message, permissions tenancy.Permissions, namespace string)
	// Bytes returns the size of a request's keys and values. Use returns the rest of the request's billable usage.
	Bytes func(proto.Message) int
	Use   func(req, answer proto.Message) Use
	// IsCall is true if the request is sent and logged as an internal.v1.Call, as all procedure operations are. Key and lease
	// requests have their own command types instead.
	IsCall bool
	// StoresNothing, Limits and FenceLevel are copied from the Declaration. An operation for which IsCall is true carries all of
	// the tenant's limits.
	StoresNothing bool
	Limits        Limits
	FenceLevel    uint32

	reads, endsLease, internal bool

	attributes      func(proto.Message, func(map[string]string))
	fills           func(proto.Message) bool
	levelOf         func(proto.Message) uint32
	access          func(proto.Message) []Access
	action          tenancy.Action
	span            func(proto.Message) tenancy.Span
	number          uint32
	request, answer protoreflect.MessageType
	// beside lists the request fields that are removed from the call's payload. See besideCall. It runs on first use, because
	// decoding the descriptors of all requests would slow down the start of every CLI command.
	beside func() []protowire.Number
	apply  func(Tx, proto.Message) (proto.Message, error)
	read   func(Rows, proto.Message) (proto.Message, error)
	// For an operation that was declared with Wait, awaits returns the name of the signal to wait for, and look runs the read.
	// Both are nil for other operations.
	awaits func(proto.Message) []byte
	look   func(Rows, proto.Message) (answer proto.Message, ready bool, err error)
	line   *line
	poll   *poll
}

// Internal marks an operation that only the server may build, so that tenants cannot send its request type.
func Internal(op *Op) *Op {
	op.internal = true
	return op
}

// Write declares an operation that may change state. An error from the operation is either a rejection of the request or a
// storage failure.
func Write[R, A proto.Message](d Declaration[R], apply func(Tx, R) (A, error)) *Op {
	op := declared[R, A](d)
	op.apply = func(tx Tx, req proto.Message) (proto.Message, error) { return answered(apply(tx, typed[R](req))) }
	return op
}

// Read declares a read-only operation, which any up-to-date replica can serve.
func Read[R, A proto.Message](d Declaration[R], read func(Rows, R) (A, error)) *Op {
	op := declared[R, A](d)
	op.read = func(rows Rows, req proto.Message) (proto.Message, error) { return answered(read(rows, typed[R](req))) }
	return op
}

// Wait declares a read whose caller can block until the read function reports that its response is ready. The first callback
// returns the name of a signal (see Tx.Signal), and the read runs again whenever that name is signaled. The read must
// therefore be cheap, however many callers are waiting.
func Wait[R, A proto.Message](d Declaration[R], name func(R) []byte, read func(Rows, R) (answer A, ready bool, err error)) *Op {
	op := declared[R, A](d)
	op.awaits = func(req proto.Message) []byte { return name(typed[R](req)) }
	op.look = func(rows Rows, req proto.Message) (proto.Message, bool, error) {
		answer, ready, err := read(rows, typed[R](req))
		return answer, ready, err
	}
	op.read = func(rows Rows, req proto.Message) (proto.Message, error) {
		answer, _, err := read(rows, typed[R](req))
		return answered(answer, err)
	}
	return op
}

// A Line defines how callers wait in a queue when a write with response type A cannot succeed immediately.
type Line[R, A proto.Message] struct {
	// Wait returns the caller's wait timeout.
	Wait func(R) time.Duration
	// Await returns the request with which the caller waits, or nil if the caller does not need to wait. That request must be
	// declared with Wait, and must also have the response type A.
	Await func(R, A) proto.Message
	// Again handles a retry with the same request ID from a waiter that was disconnected. It resumes the original wait, or
	// fails if there is nothing left to wait for.
	Again func(Tx, R, A) error
	// Leave returns the request that undoes the original write when the caller stops waiting. The response to that request is
	// ignored.
	Leave func(R, A) proto.Message
	// Late is the error for a caller whose wait has ended without success.
	Late error
}

type line struct {
	wait         func(proto.Message) time.Duration
	await, leave func(req, answer proto.Message) proto.Message
	again        func(tx Tx, req, answer proto.Message) error
	late         error
}

// WriteInLine declares a write whose caller may have to wait in a queue, such as acquiring a lock.
func WriteInLine[R, A proto.Message](d Declaration[R], l Line[R, A], apply func(Tx, R) (A, error)) *Op {
	op := Write(d, apply)
	op.line = &line{
		wait:  func(req proto.Message) time.Duration { return l.Wait(typed[R](req)) },
		await: func(req, answer proto.Message) proto.Message { return l.Await(typed[R](req), typed[A](answer)) },
		leave: func(req, answer proto.Message) proto.Message { return l.Leave(typed[R](req), typed[A](answer)) },
		again: func(tx Tx, req, answer proto.Message) error { return l.Again(tx, typed[R](req), typed[A](answer)) },
		late:  l.Late,
	}
	return op
}

// A Poll defines long polling for a write with response type A. If the write finds nothing to consume, it is repeated as soon as
// it may succeed. The request's `wait` field is the timeout.
type Poll[R, A proto.Message] struct {
	// Await returns a Wait request that becomes ready when the write may succeed. It returns nil if the write found something.
	Await func(R, A) proto.Message
	// Keep returns the part of a response that is stored for retries, because a large response would not be stored at all. It
	// returns nil if the write changed nothing, so that a retry runs the write again.
	Keep func(A) A
	// Recall rebuilds the response from the result of Keep.
	Recall func(Tx, R, A) (A, error)
	// Undo returns the request that puts back the items of a response that cannot reach its caller. If it is set, the write can be
	// parked: it waits at the leader, which proposes it behind the command that supplies its items. Takes then returns how many
	// items a request can consume.
	Undo  func(R, A) proto.Message
	Takes func(R) int
}

type poll struct {
	await  func(req, answer proto.Message) proto.Message
	keep   func(answer proto.Message) proto.Message
	recall func(tx Tx, req, kept proto.Message) (proto.Message, error)
	undo   func(req, answer proto.Message) proto.Message
	takes  func(req proto.Message) int
}

// WriteOnceReady declares a write that consumes items, such as queue messages, and whose caller can wait until items are
// available.
func WriteOnceReady[R, A proto.Message](d Declaration[R], p Poll[R, A], apply func(Tx, R) (A, error)) *Op {
	op := Write(d, apply)
	op.poll = &poll{
		await: func(req, answer proto.Message) proto.Message { return p.Await(typed[R](req), typed[A](answer)) },
		keep:  func(answer proto.Message) proto.Message { return p.Keep(typed[A](answer)) },
		recall: func(tx Tx, req, kept proto.Message) (proto.Message, error) {
			return answered(p.Recall(tx, typed[R](req), typed[A](kept)))
		},
	}
	if p.Undo != nil {
		op.poll.undo = func(req, answer proto.Message) proto.Message { return p.Undo(typed[R](req), typed[A](answer)) }
		op.poll.takes = func(req proto.Message) int { return p.Takes(typed[R](req)) }
	}
	return op
}

func declared[R, A proto.Message](d Declaration[R]) *Op {
	var request R
	var answer A
	op := &Op{
		Level: max(d.Level, callLevel), FreesSpace: d.FreesSpace, Inspects: d.Inspects, Sends: d.Sends, number: uint32(d.Number),
		RecordsActor: d.RecordsActor, Frequent: d.Frequent,
		IsCall: true, Limits: MaxStored | MaxMessages | History,
		Key:     func(proto.Message) []byte { return nil },
		Check:   func(req proto.Message) error { return d.Check(typed[R](req)) },
		Bytes:   wire.Size,
		action:  d.Action,
		span:    func(proto.Message) tenancy.Span { return tenancy.AllKeys() },
		request: request.ProtoReflect().Type(), answer: answer.ProtoReflect().Type(),
		beside: sync.OnceValue(func() []protowire.Number { return besideCall(request.ProtoReflect().Descriptor()) }),
	}

	op.CheckWithin = func(req proto.Message, _ mvcc.Limits) error { return op.Check(req) }
	if d.CheckWithin != nil {
		op.CheckWithin = func(req proto.Message, limits mvcc.Limits) error { return d.CheckWithin(typed[R](req), limits) }
		op.Check = func(req proto.Message) error { return op.CheckWithin(req, mvcc.HardLimits) }
	}

	if d.Key != nil {
		op.Key = func(req proto.Message) []byte { return d.Key(typed[R](req)) }
		op.span = func(req proto.Message) tenancy.Span { return tenancy.OneKey(d.Key(typed[R](req))) }
	}
	if d.Bytes != nil {
		op.Bytes = func(req proto.Message) int { return d.Bytes(typed[R](req)) }
	}

	if d.Attributes != nil {
		op.attributes = func(req proto.Message, visit func(map[string]string)) { d.Attributes(typed[R](req), visit) }
	}
	if d.LevelOf != nil {
		op.levelOf = func(req proto.Message) uint32 { return d.LevelOf(typed[R](req)) }
	}

	if d.Span != nil {
		op.span = func(req proto.Message) tenancy.Span { return d.Span(typed[R](req)) }
	}
	if d.Access != nil {
		op.access = func(req proto.Message) []Access { return d.Access(typed[R](req)) }
	}

	op.Use = func(_, answer proto.Message) Use {
		use := Use{Returned: -1}
		if d.Messages != nil {
			use.Messages = d.Messages(answer)
		}
		if op.Reads() || d.ReturnsValue || use.Messages > 0 {
			use.Returned = wire.Size(answer)
		}
		return use
	}

	if d.Fill != nil {
		op.Fill = func(req proto.Message, with Filling) error { return d.Fill(typed[R](req), with) }
		op.fills = func(req proto.Message) bool { return d.Fills == nil || d.Fills(typed[R](req)) }
	}

	if d.Preflight != nil {
		op.Ask = func(req proto.Message) proto.Message {
			if question := d.Ask(typed[R](req)); !isNil(question) {
				return question
			}
			return nil
		}
		op.Preflight = func(req, answer proto.Message) error { return d.Preflight(typed[R](req), answer) }
		op.Reveals = func(req, answer proto.Message) []Access {
			if d.Reveals == nil {
				return nil
			}
			return d.Reveals(typed[R](req), answer)
		}
	}

	if d.Audit != nil {
		op.Audit = func(req, answer proto.Message) (string, string) { return d.Audit(typed[R](req), answer) }
	}
	return op
}

// typed converts a message to M. The table looks up operations by message type, so the type always matches.
func typed[M proto.Message](message proto.Message) M {
	m, _ := message.(M)
	return m
}

func answered[A proto.Message](answer A, err error) (proto.Message, error) {
	if err != nil {
		return nil, err
	}
	return answer, nil
}

// Request returns an empty request.
func (o *Op) Request() proto.Message { return o.request.New().Interface() }

// Allow checks a principal's permissions for a request.
func (o *Op) Allow(p *tenancy.Principal, namespace string, req proto.Message) error {
	if o.access != nil {
		touched := o.access(req)
		if o.Inspects && mayInspect(p, namespace, touched) {
			return nil
		}
		return AllowEach(p, namespace, touched)
	}
	action := o.action
	// A write that returns previous values also requires the read permission. A watch can ask for previous values too, but it is
	// not a write, so its own permission is enough.
	if writes, ok := req.(interface{ GetPrevKv() bool }); ok && writes.GetPrevKv() && action&tenancy.ActionWrite != 0 {
		action |= tenancy.ActionRead
	}
	return p.Check(action, namespace, o.span(req))
}

// Touches returns the keys or names that a request touches.
func (o *Op) Touches(req proto.Message) []Access {
	if o.access != nil {
		return o.access(req)
	}
	return []Access{{Action: o.action, Names: o.span(req)}}
}

// SenderAttribute is the message attribute that SQS clients see as SenderId.
const SenderAttribute = "aws.sender"

// SetSender overwrites SenderAttribute in each message of a request that has this attribute, so that a caller cannot claim to be
// another sender. The function sender supplies the new value. If it returns "", the attribute is removed. Such requests are not
// rejected, because that would break applications that forward a received message with all its attributes.
func (o *Op) SetSender(req proto.Message, sender func() string) {
	if o.attributes == nil {
		return
	}
	o.attributes(req, func(attributes map[string]string) {
		if _, ok := attributes[SenderAttribute]; !ok {
			return
		}
		if attributes[SenderAttribute] = sender(); attributes[SenderAttribute] == "" {
			delete(attributes, SenderAttribute)
		}
	})
}

// Fills reports whether the gateway must call Fill for a request.
func (o *Op) Fills(req proto.Message) bool { return o.fills != nil && o.fills(req) }

// LevelFor returns the feature level that a request requires.
func (o *Op) LevelFor(req proto.Message) uint32 {
	if o.levelOf == nil {
		return o.Level
	}
	return max(o.Level, o.levelOf(req))
}

// Reads reports whether the operation changes nothing.
func (o *Op) Reads() bool { return o.reads || o.read != nil }

// TouchesLease reports whether a request may attach something to a lease, or end one.
func (o *Op) TouchesLease(req proto.Message) bool {
	attaches, ok := req.(interface{ GetLease() int64 })
	return o.IsCall || o.endsLease || ok && attaches.GetLease() != 0
}

// Waits reports whether the operation is a blocking read that was declared with the function Wait.
func (o *Op) Waits() bool { return o.awaits != nil }

// Queue describes how the caller must wait in a queue after it has received the given response. It returns the timeout, the
// request that waits, the request that leaves the queue, and the error to report after a timeout. The request that waits is
// nil if the caller does not need to wait.
func (o *Op) Queue(req, answer proto.Message) (wait time.Duration, await, leave proto.Message, late error) {
	if o.line == nil {
		return 0, nil, nil, nil
	}
	if await = o.line.await(req, answer); isNil(await) {
		return 0, nil, nil, nil
	}
	return o.line.wait(req), await, o.line.leave(req, answer), o.line.late
}

// Poll is for long-polling operations. If the response shows that req found nothing, Poll returns the blocking request to run
// before req is repeated. It returns nil if the response is final.
func (o *Op) Poll(req, answer proto.Message) proto.Message {
	if o.poll == nil {
		return nil
	}
	if await := o.poll.await(req, answer); !isNil(await) {
		return await
	}
	return nil
}

// Parks reports whether the operation can be parked. See Poll.Undo.
func (o *Op) Parks() bool { return o.poll != nil && o.poll.undo != nil }

// Takes is Poll.Takes, for an operation that can be parked.
func (o *Op) Takes(req proto.Message) int { return o.poll.takes(req) }

// Undo is Poll.Undo, for an operation that can be parked. It returns nil if the response has no items.
func (o *Op) Undo(req, answer proto.Message) proto.Message { return o.poll.undo(req, answer) }

// isNil reports whether m is a nil interface or holds a nil pointer.
func isNil(m proto.Message) bool { return m == nil || !m.ProtoReflect().IsValid() }

// Call encodes a request as an internal.v1.Call, the form in which it is forwarded to other nodes and stored in the log. The
// request's namespace, request ID and fence are left out of the payload (see besideCall).
func (o *Op) Call(req proto.Message) (*internalv1.Call, error) {
	encoded, err := wire.Marshal(req)
	if err == nil {
		encoded, err = without(encoded, o.beside())
	}
	if err != nil {
		return nil, fmt.Errorf("encode a call: %w", err)
	}
	call := &internalv1.Call{Operation: o.number, Request: encoded}
	if named, ok := req.(interface{ GetRequestId() string }); ok {
		call.RequestId = named.GetRequestId()
	}
	if fenced, ok := req.(interface{ GetFence() *flotillav1.Fence }); ok {
		call.Fence = fenced.GetFence()
	}
	return call, nil
}

// besideCall returns the numbers of the request fields that are left out of a call's payload. The call stores the request ID
// and the fence in its own fields, and does not need the namespace.
func besideCall(request protoreflect.MessageDescriptor) (numbers []protowire.Number) {
	for _, name := range []protoreflect.Name{"namespace", "request_id", "fence"} {
		if field := request.Fields().ByName(name); field != nil {
			numbers = append(numbers, field.Number())
		}
	}
	return numbers
}

// without removes fields from an encoded message, in place.
func without(message []byte, numbers []protowire.Number) ([]byte, error) {
	kept := message[:0]
	for len(message) > 0 {
		number, _, n := protowire.ConsumeField(message)
		if n < 0 {
			return nil, protowire.ParseError(n)
		}
		if !slices.Contains(numbers, number) {
			kept = append(kept, message[:n]...)
		}
		message = message[n:]
	}
	return kept, nil
}

// Packed wraps a response in an Any without decoding it.
func (o *Op) Packed(a *internalv1.CallAnswer) *anypb.Any {
	return &anypb.Any{TypeUrl: "type.googleapis.com/" + string(o.answer.Descriptor().FullName()), Value: a.GetAnswer()}
}

// Answer decodes a response.
func (o *Op) Answer(a *internalv1.CallAnswer) (proto.Message, error) {
	return decode(o.answer, a.GetAnswer())
}

func decode(kind protoreflect.MessageType, encoded []byte) (proto.Message, error) {
	message := kind.New().Interface()
	if err := wire.Unmarshal(encoded, message); err != nil {
		return nil, fmt.Errorf("decode a %s: %w", kind.Descriptor().FullName(), err)
	}
	return message, nil
}

// encode encodes a response, or passes on the error. The encoding is deterministic, because every replica stores the response.
func encode(answer proto.Message, err error) (*internalv1.CallAnswer, error) {
	if err != nil {
		return nil, err
	}
	encoded, err := wire.Marshal(answer)
	if err != nil {
		return nil, fmt.Errorf("encode a response: %w", err)
	}
	return &internalv1.CallAnswer{Answer: encoded}, nil
}

// ErrUnknown means that a call has an unknown operation or is malformed. Nodes of this version never propose such calls, so if
// the log contains one, a newer version wrote it.
var ErrUnknown = errors.New("a call that this version does not know")
