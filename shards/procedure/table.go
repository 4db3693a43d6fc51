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

// Procedure is one primitive.
type Procedure struct {
	// ID tells its rows and operations apart from others'. It is stored: it never changes
	// meaning.
	ID byte
	// Ops are its operations.
	Ops []*Op
	// IsMark tells which of its rows are nothing that a namespace holds, but marks of what is gone; nil if there are none.
	IsMark func(key []byte) bool
	// OnLease is what is done to the names that hang on a lease by whoever hangs something else
	// on it, or ends it: it takes the permission for that on each of them. So they begin with
	// what permissions go by. A procedure that hangs nothing on leases leaves it out.
	OnLease tenancy.Action
	// Fence refuses with mvcc.ErrFencingTokenStale what comes with a fence that does not hold any
	// more, or that is another procedure's. No two procedures give out the same token.
	Fence func(rows Reader, f *flotillav1.Fence) error
	// LeaseEnded is called for each name that hung on a lease, in the commit in which that
	// ends.
	LeaseEnded func(tx Tx, name []byte)
	// Wake is called for each timer once it is due, in a commit of its own.
	Wake func(tx Tx, name []byte)
	// Rewind is nil if all that the procedure issues hangs on leases.
	Rewind *Rewind
}

// Rewind keeps a rewind from making stale tokens, receipts and versions valid again. The rows of the rewound copy are compared with
// those of the namespace that it replaces.
type Rewind struct {
	// Issued returns the numbers that a row has issued to callers. For other rows it returns nil, and a greater key at which
	// the scan continues.
	Issued func(rows Reader, key []byte) (numbers []uint64, skipTo []byte)
	// Reconcile is called in the copy for each row that differs, with the numbers of the replaced namespace; nil if that has no such row.
	// The copy may lack the row too, and the call may be repeated.
	Reconcile func(tx Tx, key []byte, live []uint64)
	// First is the key of a row to reconcile before the others, if there is one.
	First []byte
	// CoversHeld says that Reconcile also handles all that hangs on leases. Otherwise LeaseEnded is called for each stale name.
	CoversHeld bool
}

// Table is all operations of some procedures, and what else can be asked. It is not changed once it is made.
type Table struct {
	procedures map[byte]*Procedure
	onLeases   []*Procedure
	fences     []*Procedure
	byNumber   map[uint32]*Op
	byRequest  map[protoreflect.FullName]*Op
	internal   map[protoreflect.FullName]*Op
}

// NewTable makes a table.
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

// With returns the table with requests that are not calls besides.
func (t *Table) With(requests ...*Op) *Table {
	all := *t
	all.byRequest = maps.Clone(t.byRequest)
	for _, op := range requests {
		all.byRequest[op.request.Descriptor().FullName()] = op
	}
	return &all
}

// Procedure returns the one with an id, nil if there is none.
func (t *Table) Procedure(id byte) *Procedure { return t.procedures[id] }

// Procedures returns all procedures, ordered by id.
func (t *Table) Procedures() []*Procedure {
	return slices.SortedFunc(maps.Values(t.procedures), func(a, b *Procedure) int { return cmp.Compare(a.ID, b.ID) })
}

// Ops returns the operations of all procedures by number, except for Internal operations.
func (t *Table) Ops() []*Op {
	ops := slices.SortedFunc(maps.Values(t.byNumber), func(a, b *Op) int { return cmp.Compare(a.number, b.number) })
	return slices.DeleteFunc(ops, func(op *Op) bool { return op.internal })
}

// Requests returns the operations of procedures, and what else can be asked, by the names of the requests.
func (t *Table) Requests() []*Op {
	requests := make([]*Op, 0, len(t.byRequest))
	for _, name := range slices.Sorted(maps.Keys(t.byRequest)) {
		requests = append(requests, t.byRequest[name])
	}
	return requests
}

// OnLeases returns those that hang something on leases.
func (t *Table) OnLeases() []*Procedure { return t.onLeases }

// CheckFence refuses as Procedure.Fence does.
func (t *Table) CheckFence(f *flotillav1.Fence, rows func(procedure byte) Reader) (err error) {
	defer catch(&err)
	for _, p := range t.fences {
		if err := p.Fence(rows(p.ID), f); !errors.Is(err, mvcc.ErrFencingTokenStale) {
			return err
		}
	}
	return mvcc.ErrFencingTokenStale
}

// Op returns the operation of a request, nil if it is of none.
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

// OpOf returns the operation of a call, nil if there is none.
func (t *Table) OpOf(call *internalv1.Call) *Op { return t.byNumber[call.GetOperation()] }

// open returns the operation of a call with its request. It fails with ErrUnknown, or
// refuses the request for its form.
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

// Apply runs a call that may change something. Its error is ErrUnknown, a refusal, or a
// failure of storage. kept is what to remember in case the call is sent again, nil if nothing was
// done.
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
	if brief := op.poll.keep(given); !isNil(brief) {
		kept, err = encode(brief, nil)
	}
	return answer, kept, err
}

// Again answers a call that was applied before, of whose answer this was kept: see Line.Again and
// Poll.Recall. Its errors are those of Apply.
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

// Run runs a request as a part of a larger transaction, with errors as Apply.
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

// Awaited is the name that a call of a Wait waits for, behind the byte of its procedure.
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

// Look answers a call of a Wait if its answer is ready, with errors as Apply. Else the
// answer is nil.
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

// Read answers a call that changes nothing, with errors as Apply. A Wait is answered with
// what there is, ready or not.
func (t *Table) Read(call *internalv1.Call, rows func(procedure byte) Rows) (_ *internalv1.CallAnswer, err error) {
	defer catch(&err)
	op, req, err := t.open(call, true)
	if err != nil {
		return nil, err
	}
	return encode(op.read(rows(byte(op.number>>8)), req))
}

// Check refuses a call that Apply, or Read, would not know or refuse for its form.
func (t *Table) Check(call *internalv1.Call, reads bool) error {
	_, _, err := t.open(call, reads)
	return err
}
