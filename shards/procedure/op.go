package procedure

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/anypb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// Declaration is what the platform has to know of an operation whose request is an R.
type Declaration[R proto.Message] struct {
	// Number tells it apart from the procedure's others. It is stored: it never changes
	// meaning.
	Number uint8
	// Level is the feature level from which on every node knows it.
	Level uint32
	// LevelOf is the feature level that a request takes because of what is in it, if that can be more than Level; nil if it
	// cannot.
	LevelOf func(R) uint32
	// Access is all that a request touches. One that does a single thing to keys has an Action instead, which takes no
	// slice: on its Span, else on its Key, else on all keys. If it asks for what it replaces it reads, too.
	Access func(R) []Access
	Action tenancy.Action
	Span   func(R) tenancy.Span
	// Key is the key that a request is about, nil for one that may be about several. Requests with the same key keep
	// their order.
	Key func(R) []byte
	// Fill puts into a request what replicas might not agree on, such as the rules of a time zone,
	// before it is checked; nil if there is no such thing.
	Fill func(R, Filling) error
	// Preflight runs at the gateway after authorization, for checks that are slow or on which replicas could disagree.
	// It rejects the request, or records in it which data it used, because that may change before it is applied.
	// Ask returns the read whose response Preflight needs, or nil.
	Preflight func(req R, answer proto.Message) error
	Ask       func(R) proto.Message
	// Reveals returns the stored data that Preflight's result exposes, which the caller must have access to. It may be nil.
	Reveals func(req R, answer proto.Message) []Access
	// Check refuses a request for its form. CheckWithin takes its place where what is written is held to the tenant's limits.
	Check       func(R) error
	CheckWithin func(R, mvcc.Limits) error
	// FreesSpace lets it in on a node that is short of disk, and in a namespace that holds as
	// much as it may.
	FreesSpace bool
	// Inspects says that it only shows how things are: tenancy.ActionInspect on the same names allows it too.
	Inspects bool
	// Sends says that it sends to a queue that the request does not name, or shows what is to be sent there: so it
	// takes the permission for that, which Caller tells.
	Sends bool
	// Audit returns what the tenant's audit log says of it once it is done: the subject, and what
	// became of that. It is nil for operations that are not logged, and the subject is empty if
	// nothing was changed. The answer is nil if it was too large to be kept for a repeated request.
	Audit func(req R, answer proto.Message) (subject, detail string)
	// Messages is how many messages of queues it has sent or received, which is what they are billed
	// by; nil for operations that do neither.
	Messages func(answer proto.Message) int
	// Attributes visits the attributes of each message that a request sends, now or later: see Op.SetSender.
	Attributes func(req R, visit func(map[string]string))
	// Redact edits a response at the gateway, to hide data from the caller or to reword stored errors.
	Redact func(answer proto.Message, permissions tenancy.Permissions, namespace string)

	// Bytes is how many bytes of keys and values a request has; nil is its size, or of requests to keys and leases that of a
	// number.
	Bytes func(R) int

	// What follows is of requests to keys and leases alone: see Request.

	// Reads says that it changes nothing.
	Reads bool
	// StoresNothing says that it adds no value, so it is accepted while a node has room for deletions only.
	StoresNothing bool
	// Limits selects the tenant limits that the command carries.
	Limits Limits
	// FenceLevel is the feature level from which on replicas look at its fence; 0 if they always have.
	FenceLevel uint32
	// EndsLease says that it ends a lease, with all that is attached to it.
	EndsLease bool

	// Deprecated: Use Preflight.
	Judge func(req R, answer proto.Message) error
	// Deprecated: Use Reveals.
	Shows func(req R, answer proto.Message) []Access
	// Deprecated: Use Limits.
	Tells Limits
}

// Limits is a set of tenant limits. Shards do not know them, so commands carry them.
type Limits uint8

const (
	// MaxStored is how much the namespace may hold.
	MaxStored Limits = 1 << iota
	// MaxMessages is how many messages a queue may hold.
	MaxMessages
	// History is for how long old revisions stay readable.
	History
)

// Use is what an operation is billed for besides the bytes of its request.
type Use struct {
	// Returned is how many bytes of what is stored the answer has; -1 if none were asked for.
	Returned int
	// Deleted is how many keys were deleted.
	Deleted uint64
	// Messages is how many messages were sent or received.
	Messages int
}

// A QuoteError is a Preflight error that quotes stored data.
type QuoteError struct {
	// Quoting is for those who have the Access, and Plain for others.
	Quoting, Plain error
	Access         []Access
}

// Error is the plain one.
func (e *QuoteError) Error() string { return e.Plain.Error() }

// A Filling is what requests are filled in with.
type Filling struct {
	Now time.Time
	// Caller names the credential, as the audit log does.
	Caller func() string
}

// FreeingSpace is the declaration with FreesSpace set.
func (d Declaration[R]) FreeingSpace() Declaration[R] {
	d.FreesSpace = true
	return d
}

// Inspecting is the declaration with Inspects set.
func (d Declaration[R]) Inspecting() Declaration[R] {
	d.Inspects = true
	return d
}

// Op is one operation. Its functions take requests of its own type alone.
type Op struct {
	Level      uint32
	FreesSpace bool
	// Inspects and Sends are those of the Declaration.
	Inspects, Sends bool
	// Key returns the single key that a request touches, nil if there is none or may be several.
	Key func(proto.Message) []byte
	// Fill is nil if there is nothing to fill in.
	Fill func(proto.Message, Filling) error
	// Check refuses a request for its form, and CheckWithin also holds what it writes to the tenant's limits.
	Check       func(proto.Message) error
	CheckWithin func(proto.Message, mvcc.Limits) error
	// Preflight may be nil. Ask returns nil if Preflight needs no read.
	Preflight func(req, answer proto.Message) error
	Ask       func(proto.Message) proto.Message
	// Reveals is Declaration.Reveals.
	Reveals func(req, answer proto.Message) []Access
	// Audit is nil for operations that no audit log tells of.
	Audit func(req, answer proto.Message) (subject, detail string)
	// Redact is Declaration.Redact, and may be nil.
	Redact func(answer proto.Message, permissions tenancy.Permissions, namespace string)
	// Bytes is how many bytes of keys and values a request has, and Use what else it is billed for.
	Bytes func(proto.Message) int
	Use   func(req, answer proto.Message) Use
	// IsCall says that the operation travels and is logged as an internal.v1.Call, as those of procedures do. Others
	// have commands of their own.
	IsCall bool
	// StoresNothing, Limits and FenceLevel come from the Declaration. A call carries all limits.
	StoresNothing bool
	Limits        Limits
	FenceLevel    uint32

	// Deprecated: Use Preflight.
	Judge func(req, answer proto.Message) error
	// Deprecated: Use Reveals.
	Shows func(req, answer proto.Message) []Access
	// Deprecated: Use Limits.
	Tells Limits

	reads, endsLease bool

	attributes      func(proto.Message, func(map[string]string))
	levelOf         func(proto.Message) uint32
	access          func(proto.Message) []Access
	action          tenancy.Action
	span            func(proto.Message) tenancy.Span
	number          uint32
	request, answer protoreflect.MessageType
	// beside are the fields of a request that its call has beside it.
	beside []protowire.Number
	apply  func(Tx, proto.Message) (proto.Message, error)
	read   func(Rows, proto.Message) (proto.Message, error)
	// awaits is what a Wait waits for, and look reads it; both are nil for other operations.
	awaits func(proto.Message) []byte
	look   func(Rows, proto.Message) (answer proto.Message, ready bool, err error)
	line   *line
	poll   *poll
}

// Write declares an operation that may change something. Its error is a refusal, or a
// failure of storage.
func Write[R, A proto.Message](d Declaration[R], apply func(Tx, R) (A, error)) *Op {
	op := declared[R, A](d)
	op.apply = func(tx Tx, req proto.Message) (proto.Message, error) { return answered(apply(tx, typed[R](req))) }
	return op
}

// Read declares an operation that changes nothing, and is answered by any replica that is
// current.
func Read[R, A proto.Message](d Declaration[R], read func(Rows, R) (A, error)) *Op {
	op := declared[R, A](d)
	op.read = func(rows Rows, req proto.Message) (proto.Message, error) { return answered(read(rows, typed[R](req))) }
	return op
}

// Wait declares a read whose answer may be worth waiting for, which it says by ready. Whoever
// waits is told what there is once it is ready: the operation is read again whenever its
// name is signalled (see Tx.Signal). It must stay cheap with any number of others that wait.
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

// A Line is how callers wait for what a write, whose answer is an A, could not give them at
// once.
type Line[R, A proto.Message] struct {
	// Wait is how long the caller would wait.
	Wait func(R) time.Duration
	// Await is the request of a Wait whose answer is an A, too; nil if there is nothing to
	// wait for.
	Await func(R, A) proto.Message
	// Again is for a caller who was to wait, was cut off, and has sent the request again under
	// its id. It has him wait on for his first answer, or refuses if there is nothing to wait
	// for any more.
	Again func(Tx, R, A) error
	// Leave is the request of a write that takes back what this one did, for a caller that
	// waits no longer; its answer is not looked at.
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

// WriteInLine declares an operation that may change something, and may have its caller
// wait.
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

// A Poll is how callers wait for what a write, whose answer is an A, did not find: it is done again
// once it may find something. The request says by `wait` for how long.
type Poll[R, A proto.Message] struct {
	// Await is the request of a Wait that is ready then; nil if the write has found something.
	Await func(R, A) proto.Message
	// Keep returns the part of an answer that is remembered in case the request is sent again, as
	// long answers are not kept. It is nil if nothing was done: the request is then tried anew.
	Keep func(A) A
	// Recall returns the whole answer from the part that Keep returned.
	Recall func(Tx, R, A) (A, error)
}

type poll struct {
	await  func(req, answer proto.Message) proto.Message
	keep   func(answer proto.Message) proto.Message
	recall func(tx Tx, req, kept proto.Message) (proto.Message, error)
}

// WriteOnceReady declares an operation that takes something if there is any.
func WriteOnceReady[R, A proto.Message](d Declaration[R], p Poll[R, A], apply func(Tx, R) (A, error)) *Op {
	op := Write(d, apply)
	op.poll = &poll{
		await: func(req, answer proto.Message) proto.Message { return p.Await(typed[R](req), typed[A](answer)) },
		keep:  func(answer proto.Message) proto.Message { return p.Keep(typed[A](answer)) },
		recall: func(tx Tx, req, kept proto.Message) (proto.Message, error) {
			return answered(p.Recall(tx, typed[R](req), typed[A](kept)))
		},
	}
	return op
}

func declared[R, A proto.Message](d Declaration[R]) *Op {
	var request R
	var answer A
	op := &Op{
		Level: d.Level, FreesSpace: d.FreesSpace, Inspects: d.Inspects, Sends: d.Sends, Redact: d.Redact, number: uint32(d.Number),
		IsCall: true, Limits: MaxStored | MaxMessages | History,
		Key:     func(proto.Message) []byte { return nil },
		Check:   func(req proto.Message) error { return d.Check(typed[R](req)) },
		Bytes:   proto.Size,
		action:  d.Action,
		span:    func(proto.Message) tenancy.Span { return tenancy.AllKeys() },
		request: request.ProtoReflect().Type(), answer: answer.ProtoReflect().Type(),
		beside: besideCall(request.ProtoReflect().Descriptor()),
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
		if op.Reads() || use.Messages > 0 {
			use.Returned = proto.Size(answer)
		}
		return use
	}
	if d.Fill != nil {
		op.Fill = func(req proto.Message, with Filling) error { return d.Fill(typed[R](req), with) }
	}
	if d.Preflight == nil {
		d.Preflight = d.Judge
	}
	if d.Reveals == nil {
		d.Reveals = d.Shows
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
	op.Judge, op.Shows, op.Tells = op.Preflight, op.Reveals, op.Limits
	if d.Audit != nil {
		op.Audit = func(req, answer proto.Message) (string, string) { return d.Audit(typed[R](req), answer) }
	}
	return op
}

// typed is a message as the type that the table has found the operation by.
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

// Request returns a request that says nothing yet.
func (o *Op) Request() proto.Message { return o.request.New().Interface() }

// Allow refuses a principal that may not do all that a request does.
func (o *Op) Allow(p *tenancy.Principal, namespace string, req proto.Message) error {
	if o.access != nil {
		touched := o.access(req)
		if o.Inspects && mayInspect(p, namespace, touched) {
			return nil
		}
		return AllowEach(p, namespace, touched)
	}
	action := o.action
	// Who watches sees what was there before in any case.
	if writes, ok := req.(interface{ GetPrevKv() bool }); ok && writes.GetPrevKv() && action&tenancy.ActionWrite != 0 {
		action |= tenancy.ActionRead
	}
	return p.Check(action, namespace, o.span(req))
}

// SenderAttribute is the message attribute that SQS clients see as SenderId.
const SenderAttribute = "aws.sender"

// SetSender overwrites SenderAttribute wherever a request has it, or removes it if sender returns "". Rejecting the attribute
// instead would break programs that forward a received message with all its attributes.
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

// LevelFor is the feature level from which on every node knows all that a request says.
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

// Waits says that the operation is a Wait.
func (o *Op) Waits() bool { return o.awaits != nil }

// Queue says how the caller of a request waits after its answer: for how long at most, with
// which request, and with which one it gives up. await is nil if there is nothing to wait
// for.
func (o *Op) Queue(req, answer proto.Message) (wait time.Duration, await, leave proto.Message, late error) {
	if o.line == nil {
		return 0, nil, nil, nil
	}
	if await = o.line.await(req, answer); isNil(await) {
		return 0, nil, nil, nil
	}
	return o.line.wait(req), await, o.line.leave(req, answer), o.line.late
}

// Poll is the request of a Wait after which a request is worth doing again that was answered so;
// nil if it has what it is for.
func (o *Op) Poll(req, answer proto.Message) proto.Message {
	if o.poll == nil {
		return nil
	}
	if await := o.poll.await(req, answer); !isNil(await) {
		return await
	}
	return nil
}

// isNil reports whether there is no message, or a typed nil.
func isNil(m proto.Message) bool { return m == nil || !m.ProtoReflect().IsValid() }

// Call is a request as it travels and is logged. What says where it goes, and that it
// is the same as another one, stands beside it.
func (o *Op) Call(req proto.Message) (*internalv1.Call, error) {
	encoded, err := proto.MarshalOptions{Deterministic: true}.Marshal(req)
	if err == nil {
		encoded, err = without(encoded, o.beside)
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

// besideCall are the numbers of the fields of a request that its call has beside it, or not at all.
func besideCall(request protoreflect.MessageDescriptor) (numbers []protowire.Number) {
	for _, name := range []protoreflect.Name{"namespace", "request_id", "fence"} {
		if field := request.Fields().ByName(name); field != nil {
			numbers = append(numbers, field.Number())
		}
	}
	return numbers
}

// without takes fields out of an encoded message, in place.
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

// Packed is an answer as callers get it who may get any: it is not looked into.
func (o *Op) Packed(a *internalv1.CallAnswer) *anypb.Any {
	return &anypb.Any{TypeUrl: "type.googleapis.com/" + string(o.answer.Descriptor().FullName()), Value: a.GetAnswer()}
}

// Answer is what an answer says.
func (o *Op) Answer(a *internalv1.CallAnswer) (proto.Message, error) {
	return decode(o.answer, a.GetAnswer())
}

func decode(kind protoreflect.MessageType, encoded []byte) (proto.Message, error) {
	message := kind.New().Interface()
	if err := proto.Unmarshal(encoded, message); err != nil {
		return nil, fmt.Errorf("decode a %s: %w", kind.Descriptor().FullName(), err)
	}
	return message, nil
}

// encode is the same on every replica: answers are kept.
func encode(answer proto.Message, err error) (*internalv1.CallAnswer, error) {
	if err != nil {
		return nil, err
	}
	encoded, err := proto.MarshalOptions{Deterministic: true}.Marshal(answer)
	if err != nil {
		return nil, fmt.Errorf("encode a response: %w", err)
	}
	return &internalv1.CallAnswer{Answer: encoded}, nil
}

// ErrUnknown says that a call is none that this version knows, or is malformed. No node
// sends one; in the log a newer version wrote it.
var ErrUnknown = errors.New("a call that this version does not know")
