package procedure

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// Procedure describes a state machine feature, such as locks or queues.
type Procedure struct {
	// ID distinguishes the procedure's rows and operations from those of others. It is stored, so its meaning never changes.
	ID byte
	// Ops lists the procedure's operations.
	Ops []*Op
	// Present edits each response at the gateway, to hide data from the caller or to turn stored codes into text. It may be nil.
	Present func(response proto.Message, permissions tenancy.Permissions, namespace string)
	// IsMark reports whether a row is exempt from the namespace's usage and quota, such as a row that only records a deletion. The
	// procedure must limit such rows itself. IsMark is nil if it has none.
	IsMark func(key []byte) bool
	// OnLease is the permission that protects the procedure's lease attachments. A caller that revokes a lease, or attaches
	// something else to it, needs this permission for every attached name. An attached name must therefore start with the name
	// that permissions apply to. It is 0 if the procedure attaches nothing to leases.
	OnLease tenancy.Action
	// Fence returns mvcc.ErrFencingTokenStale if the fence is no longer valid or belongs to another procedure. No two
	// procedures issue the same token.
	Fence func(rows Reader, f *flotillav1.Fence) error
	// LeaseEnded is called for each name that is attached to a lease, in the commit that ends the lease. That commit cannot be
	// rejected, so once it has spent InlineUnits, each call may access only a few small rows.
	LeaseEnded func(tx Tx, name []byte)
	// Follows reports whether an attached name only waits for its lease to end. On the lease of a key with a TTL, such a name follows
	// the key, and LeaseChanged is called when it has moved to another lease. Both are nil if the procedure has no such names.
	Follows      func(rows Reader, name []byte) bool
	LeaseChanged func(tx Tx, name []byte, lease int64)
	// Wake is called for each timer once it is due, in a commit of its own.
	Wake func(tx Tx, name []byte)
	// Timers names each kind of timer that the procedure sets. Tests fail if it sets another kind, or if a kind has no case in
	// tests/worstcase.
	Timers map[byte]string
	// TimerKind returns the kind of the timer with the given name. If it is nil, the kind is the name's first byte.
	TimerKind func(name []byte) byte
	// Rewind holds the functions that are called when a namespace is rewound to an earlier time. It is nil if the procedure
	// needs no special handling.
	Rewind *Rewind
	// RestoredRow is called for each of the procedure's rows after a restore from a backup, to invalidate the receipts in it. It may
	// return a greater key at which the scan continues. It is nil if the procedure issues no receipts.
	RestoredRow func(tx Tx, key []byte) (skipTo []byte)
	// RestoredHeld is called after a restore from a backup for each name that was attached to a lease, and is now detached. It must
	// invalidate the object's fencing tokens, but keep others from taking it for the lease's TTL. If it is nil, the names stay attached.
	RestoredHeld func(tx Tx, name []byte, ttlMS uint64)
}

// DescribeTimer returns the entry of Timers for the timer with the given name, or false if its kind is not declared.
func (p *Procedure) DescribeTimer(name []byte) (kind string, ok bool) {
	number := name[0]
	if p.TimerKind != nil {
		number = p.TimerKind(name)
	}
	kind, ok = p.Timers[number]
	return kind, ok
}

// Rewind holds the functions that a procedure needs when a namespace is rewound to an earlier time. They prevent tokens, receipts
// and versions that have become stale since then from being valid again. To find these, the rows of the rewound copy are compared
// with the rows of the namespace that the copy replaces.
type Rewind struct {
	// Issued returns the numbers, such as tokens or versions, that the row with this key has handed out to callers. For a row
	// that holds no such numbers, it returns nil, and skipTo is a greater key at which the scan continues. Issued and
	// Reconcile are nil if all the tokens that the procedure issues are attached to leases.
	Issued func(rows Reader, key []byte) (numbers []uint64, skipTo []byte)
	// Reconcile is called in the rewound copy for each row whose numbers differ between the two namespaces. It is given the
	// row's numbers in the replaced namespace, or nil if the row does not exist there. The row may also be missing from the
	// copy. Reconcile may be called more than once for the same row.
	Reconcile func(tx Tx, key []byte, live []uint64)
	// First is the key of a row to reconcile before the others, if there is one.
	First []byte
	// CoversHeld is true if Reconcile also takes care of the procedure's stale lease attachments. If it is false, the state
	// machine calls LeaseEnded for each stale attachment.
	CoversHeld bool
	// Holder describes who holds the object in the row with this key, and returns the leases that they use. holder is nil if
	// nobody does, and skipTo is as for Issued. Times in holder must be relative to clockMS, because the two namespaces have
	// different clocks. Holder and Keep are nil if the procedure has nothing that clients hold exclusively.
	Holder func(rows Reader, key []byte, clockMS uint64) (holder []byte, leases []int64, skipTo []byte)
	// Keep is called in the rewound copy for each row whose holder differs, with the holder in the replaced namespace or nil. The
	// holder's leases exist. Keep may be called more than once for the same row.
	Keep func(tx Tx, key, holder []byte)
}

// Table holds the operations of a set of procedures, and the key and lease requests added by With. It is immutable.
type Table struct {
	procedures map[byte]*Procedure
	onLeases   []*Procedure
	fences     []*Procedure
	byNumber   map[uint32]*Op
	byRequest  map[protoreflect.FullName]*Op
	internal   map[protoreflect.FullName]*Op
}

// NewTable returns a table with the operations of the given procedures.
func NewTable(procedures ...*Procedure) *Table {
	t := &Table{
		procedures: make(map[byte]*Procedure), byNumber: make(map[uint32]*Op), byRequest: make(map[protoreflect.FullName]*Op),
		internal: make(map[protoreflect.FullName]*Op),
	}
	for _, p := range procedures {
		t.procedures[p.ID] = p
		if p.OnLease != 0 {
			t.onLeases = append(t.onLeases, p)
		}
		if p.Fence != nil {
			t.fences = append(t.fences, p)
		}
		for _, op := range p.Ops {
			op.number |= uint32(p.ID) << 8
			op.Present = p.Present
			t.byNumber[op.number] = op
			if op.internal {
				t.internal[op.request.Descriptor().FullName()] = op
			} else {
				t.byRequest[op.request.Descriptor().FullName()] = op
			}
		}
	}
	return t
}

// With returns a copy of the table that also contains the given key and lease requests. See Request.
func (t *Table) With(requests ...*Op) *Table {
	all := *t
	all.byRequest = maps.Clone(t.byRequest)
	for _, op := range requests {
		all.byRequest[op.request.Descriptor().FullName()] = op
	}
	return &all
}

// Procedure returns the procedure with the given ID, or nil.
func (t *Table) Procedure(id byte) *Procedure { return t.procedures[id] }

// Procedures returns all procedures, ordered by id.
func (t *Table) Procedures() []*Procedure {
	return slices.SortedFunc(maps.Values(t.procedures), func(a, b *Procedure) int { return cmp.Compare(a.ID, b.ID) })
}

// Ops returns the operations of all procedures, sorted by number. It omits those that are marked as Internal.
func (t *Table) Ops() []*Op {
	ops := slices.SortedFunc(maps.Values(t.byNumber), func(a, b *Op) int { return cmp.Compare(a.number, b.number) })
	return slices.DeleteFunc(ops, func(op *Op) bool { return op.internal })
}

// Requests returns all operations that clients can send, including key and lease requests, sorted by request type name.
func (t *Table) Requests() []*Op {
	requests := make([]*Op, 0, len(t.byRequest))
	for _, name := range slices.Sorted(maps.Keys(t.byRequest)) {
		requests = append(requests, t.byRequest[name])
	}
	return requests
}

// OnLeases returns the procedures that attach names to leases.
func (t *Table) OnLeases() []*Procedure { return t.onLeases }

// CheckFence returns mvcc.ErrFencingTokenStale unless a procedure accepts the fence. See Procedure.Fence.
func (t *Table) CheckFence(f *flotillav1.Fence, rows func(procedure byte) Reader) (err error) {
	defer catch(&err)
	for _, p := range t.fences {
		if err := p.Fence(rows(p.ID), f); !errors.Is(err, mvcc.ErrFencingTokenStale) {
			return err
		}
	}
	return mvcc.ErrFencingTokenStale
}

// Op returns the operation for a request's type, or nil.
func (t *Table) Op(req proto.Message) *Op {
	if req == nil {
		return nil
	}
	return t.byRequest[req.ProtoReflect().Descriptor().FullName()]
}

// InternalOp is like Op, for Internal operations.
func (t *Table) InternalOp(req proto.Message) *Op {
	if req == nil {
		return nil
	}
	return t.internal[req.ProtoReflect().Descriptor().FullName()]
}

// OpOf returns the operation for a call, or nil.
func (t *Table) OpOf(call *internalv1.Call) *Op { return t.byNumber[call.GetOperation()] }

// open looks up a call's operation, and decodes and validates its request. It fails with ErrUnknown or with a validation error.
func (t *Table) open(call *internalv1.Call, reads bool) (*Op, proto.Message, error) {
	op := t.OpOf(call)
	if op == nil || op.Reads() != reads {
		return nil, nil, fmt.Errorf("%w: operation %d", ErrUnknown, call.GetOperation())
	}
	req, err := decode(op.request, call.GetRequest())
	if err != nil {
		return nil, nil, fmt.Errorf("%w: %w", ErrUnknown, err)
	}
	return op, req, op.Check(req)
}

// Apply runs a write call. Its error is ErrUnknown, a refusal or a storage failure. The second result is the response to store
// for retries. It is nil if the call was a polling operation that changed nothing.
func (t *Table) Apply(call *internalv1.Call, begin func(procedure byte) Tx) (answer, kept *internalv1.CallAnswer, err error) {
	defer catch(&err)
	op, req, err := t.open(call, false)
	if err != nil {
		return nil, nil, err
	}
	given, err := op.apply(begin(byte(op.number>>8)), req)
	if answer, err = encode(given, err); err != nil || op.poll == nil {
		return answer, answer, err
	}
	if brief := op.poll.keep(given); brief == given {
		kept = answer
	} else if !isNil(brief) {
		kept, err = encode(brief, nil)
	}
	return answer, kept, err
}

// Again handles a retry of an applied call, given the stored response. See Line.Again and Poll.Recall. It returns
// the same errors as Apply.
func (t *Table) Again(call *internalv1.Call, kept *internalv1.CallAnswer, begin func(procedure byte) Tx) (_ *internalv1.CallAnswer, err error) {
	defer catch(&err)
	op, req, err := t.open(call, false)
	if err != nil || op.line == nil && op.poll == nil {
		return kept, err
	}
	answer, err := op.Answer(kept)
	if err != nil {
		return nil, err
	}
	if op.poll != nil {
		return encode(op.poll.recall(begin(byte(op.number>>8)), req, answer))
	}
	if isNil(op.line.await(req, answer)) {
		return kept, nil
	}
	return kept, op.line.again(begin(byte(op.number>>8)), req, answer)
}

// Run runs a request as part of a larger transaction. It returns the same errors as Apply.
func (t *Table) Run(req proto.Message, begin func(procedure byte) Tx) (_ proto.Message, err error) {
	defer catch(&err)
	op := t.Op(req)
	if op == nil || op.apply == nil {
		return nil, fmt.Errorf("%w: a %T", ErrUnknown, req)
	}
	if err := op.Check(req); err != nil {
		return nil, err
	}
	return op.apply(begin(byte(op.number>>8)), req)
}

// Awaited returns the signal name that a Wait call waits for, prefixed with the procedure's ID.
func (t *Table) Awaited(call *internalv1.Call) ([]byte, error) {
	op, req, err := t.open(call, true)
	if err != nil {
		return nil, err
	}
	if !op.Waits() {
		return nil, fmt.Errorf("%w: operation %d does not wait", ErrUnknown, call.GetOperation())
	}
	return append([]byte{byte(op.number >> 8)}, op.awaits(req)...), nil
}

// Look returns the response to a Wait call, or nil if it is not ready. It returns the same errors as Apply.
func (t *Table) Look(call *internalv1.Call, rows func(procedure byte) Rows) (_ *internalv1.CallAnswer, err error) {
	defer catch(&err)
	op, req, err := t.open(call, true)
	if err != nil {
		return nil, err
	}
	if !op.Waits() {
		return nil, fmt.Errorf("%w: operation %d does not wait", ErrUnknown, call.GetOperation())
	}
	answer, ready, err := op.look(rows(byte(op.number>>8)), req)
	if err != nil || !ready {
		return nil, err
	}
	return encode(answer, nil)
}

// Read runs a read-only call. For a Wait, it returns the current state even if it is not ready. It returns the same errors as Apply.
func (t *Table) Read(call *internalv1.Call, rows func(procedure byte) Rows) (_ *internalv1.CallAnswer, err error) {
	defer catch(&err)
	op, req, err := t.open(call, true)
	if err != nil {
		return nil, err
	}
	return encode(op.read(rows(byte(op.number>>8)), req))
}

// Check returns an error if a call is unknown or invalid, without running it.
func (t *Table) Check(call *internalv1.Call, reads bool) error {
	_, _, err := t.open(call, reads)
	return err
}
