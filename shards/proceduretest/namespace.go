// Package proceduretest runs the requests of a procedure's tests on the state machine, with a store in memory.
package proceduretest

import (
	"cmp"
	"math"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/shards/work"
)

// T is the part of a test's interface that both ordinary tests and property tests provide.
type T interface {
	require.TestingT
	Helper()
}

const (
	namespaceID = 1
	// leases is the number of leases in a namespace. Their IDs start at 1.
	leases = 10
)

// A Timer is a pending timer.
type Timer struct {
	// AtMS is a shard clock time, or Unix milliseconds if Calendar is set.
	AtMS     uint64
	Calendar bool
	Name     string
}

// A Namespace is the only namespace of a shard. It has the leases 1 to 10, which do not expire.
type Namespace struct {
	// These fields apply to the following commands.

	// Clock is the shard clock and Time is the Unix time, both in milliseconds.
	Clock, Time uint64
	// OldLevel is the shard's feature level, or 0 for the newest. Lowering it is like moving to a shard with that level.
	OldLevel uint32
	// MessagesMax and KeysMax are the tenant's limits, or 0.
	MessagesMax, KeysMax uint64
	// InTxn makes Do send each write as the only operation of a transaction.
	InTxn bool
	// NoWrite removes the caller's write permission.
	NoWrite bool
	// Overhead is added to the work of each transaction. With work.EntryUnits, every slice is as small as possible.
	Overhead int

	// These fields show what the procedure under test has stored. Do not change them.

	Rows map[string][]byte
	// Attached maps each name that is attached to a lease to the lease's ID.
	Attached map[string]int64
	Timers   map[Timer]bool

	// These fields describe the last call.

	// Signals lists the names that it signaled, and Woken is the total number of waiters that it woke with SignalSome.
	Signals []string
	Woken   int
	// Reads and Writes count the accesses to the procedure's rows in the store, and Cost is the counted work.
	Reads, Writes int
	Cost          work.Cost

	procedure *procedure.Procedure
	shard     *store.Shard
	machine   *machine.Machine
}

// New returns an empty namespace for the tests of the procedure with the given ID.
func New(id byte) *Namespace {
	n := &Namespace{Time: 12_345, Rows: map[string][]byte{}, Attached: map[string]int64{}, Timers: map[Timer]bool{}}
	for _, p := range machine.Procedures() {
		if p.ID == id {
			n.procedure = p
		}
	}
	return n
}

// Do runs a request of any procedure. It does not fill in the fields that a gateway would add.
func (n *Namespace) Do(t T, req proto.Message) (proto.Message, error) {
	t.Helper()
	op, call := callOf(t, req)
	if n.InTxn && !op.Reads() {
		responses, err := n.txn(t, nil, req)
		if err != nil {
			return nil, err
		}
		return mvcc.Chosen(responses[0]), nil
	}

	var answer *internalv1.CallAnswer
	var err error
	if op.Reads() {
		n.begin(t)
		n.view(t, func(rows machine.Stored) { answer, err = machine.ReadCall(rows, namespaceID, n.Clock, nil, call) })
	} else {
		result := n.Apply(t, &internalv1.Command{Operation: &internalv1.Command_Call{Call: call}})
		answer, _ = result.Response.(*internalv1.CallAnswer)
		err = result.Err
	}
	if err != nil {
		return nil, err
	}
	return op.Answer(answer)
}

func callOf(t T, req proto.Message) (*procedure.Op, *internalv1.Call) {
	t.Helper()
	op := cmp.Or(machine.OpOf(req), machine.InternalOp(req))
	call, err := op.Call(req)
	require.NoError(t, err)
	return op, call
}

// Must runs a request that must succeed.
func Must[A proto.Message](t T, n *Namespace, req proto.Message) A {
	t.Helper()
	answer, err := n.Do(t, req)
	require.NoError(t, err)
	typed, ok := answer.(A)
	require.True(t, ok)
	return typed
}

// DoTogether runs writes in one transaction, which must succeed.
func (n *Namespace) DoTogether(t T, requests ...proto.Message) {
	t.Helper()
	_, err := n.txn(t, nil, requests...)
	require.NoError(t, err)
}

// CheckFence returns the error of a write that has the given fence.
func (n *Namespace) CheckFence(t T, fence *flotillav1.Fence) error {
	t.Helper()
	_, err := n.txn(t, fence)
	return err
}

func (n *Namespace) txn(t T, fence *flotillav1.Fence, requests ...proto.Message) ([]*flotillav1.TxnOperationResponse, error) {
	t.Helper()
	txn := &flotillav1.TxnRequest{Fence: fence}
	for _, req := range requests {
		operation := &flotillav1.TxnOperation{}
		require.True(t, mvcc.Choose(operation, req), "a transaction cannot contain a %T", req)
		txn.Success = append(txn.Success, operation)
	}
	result := n.Apply(t, &internalv1.Command{Operation: &internalv1.Command_Txn{Txn: txn}})
	response, _ := result.Response.(*flotillav1.TxnResponse)
	return response.GetResponses(), result.Err
}

// Ready reports whether a waiting request would return now.
func (n *Namespace) Ready(t T, req proto.Message) (ready bool) {
	t.Helper()
	op, call := callOf(t, req)
	if !op.Waits() {
		return true
	}
	n.view(t, func(rows machine.Stored) {
		answer, err := machine.PollCall(rows, namespaceID, nil, call)
		ready = answer != nil || err != nil
	})
	return ready
}

// EndLease revokes a lease, and grants a new lease with the same ID.
func (n *Namespace) EndLease(t T, lease int64) {
	t.Helper()
	n.must(t, &internalv1.Command{Operation: &internalv1.Command_RevokeLease{RevokeLease: &flotillav1.RevokeLeaseRequest{Id: lease}}})
	require.NoError(t, n.entry(t, grant(lease))[0].Err)
}

func grant(lease int64) *internalv1.Command {
	req := &flotillav1.GrantLeaseRequest{Id: lease, Ttl: &durationpb.Duration{Seconds: machine.LeaseTTLSecondsMax}}
	return &internalv1.Command{Operation: &internalv1.Command_GrantLease{GrantLease: &internalv1.GrantLease{Request: req, LeasesMax: leases}}}
}

// Pass advances both clocks by the given number of milliseconds, and fires the timers that become due.
func (n *Namespace) Pass(t T, ms uint64) {
	t.Helper()
	n.Clock += ms
	n.Time += ms
	n.begin(t)
	for more := true; more; {
		more = n.expire(t).GetMore()
	}
}

// FireTimer applies one expiry command with the smallest possible slices of work. That fires the earliest due timer of each clock,
// and one timer that has fallen behind, such as its continuation. It returns false if no timer is due.
func (n *Namespace) FireTimer(t T) bool {
	t.Helper()
	defer func(overhead int) { n.Overhead = overhead }(n.Overhead)
	n.Overhead = work.EntryUnits // this also uses up the command's budget
	n.begin(t)
	return len(n.expire(t).GetWork()) > 0
}

func (n *Namespace) expire(t T) *internalv1.ExpireLeasesResponse {
	t.Helper()
	result := n.entry(t, &internalv1.Command{Operation: &internalv1.Command_ExpireLeases{ExpireLeases: &internalv1.ExpireLeases{
		LeasesMax: 1000,
		Terms: []*internalv1.NamespaceTerms{
			{NamespaceId: namespaceID, KeysMax: n.KeysMax, MessagesMax: n.MessagesMax, Turns: math.MaxInt32, Runs: math.MaxInt32},
		},
	}}})[0]
	require.NoError(t, result.Err)
	response, _ := result.Response.(*internalv1.ExpireLeasesResponse)
	return response
}

// Issued returns the numbers, such as tokens, that a rewind finds in a row. See procedure.Rewind.
func (n *Namespace) Issued(t T, key string) (numbers []uint64) {
	t.Helper()
	n.view(t, func(rows machine.Stored) {
		numbers, _ = n.procedure.Rewind.Issued(machine.RowsOf(rows, namespaceID, n.procedure.ID), []byte(key))
	})
	return numbers
}

// Reconcile treats the namespace as the rewound copy of a namespace that no longer has the rows with the given keys.
func (n *Namespace) Reconcile(t T, keys ...string) {
	t.Helper()
	const issuedProcedure = 3 // the kind of these rows in the log
	var issued []*internalv1.IssuedRow
	for _, key := range keys {
		issued = append(issued, &internalv1.IssuedRow{Key: append([]byte{issuedProcedure, n.procedure.ID}, key...)})
	}
	for _, step := range []*internalv1.MoveNamespace{
		{Step: internalv1.MoveStep_MOVE_STEP_FOLLOW},
		{Step: internalv1.MoveStep_MOVE_STEP_STAY}, // this leads to the same stage as the arrival of a copy
		{Step: internalv1.MoveStep_MOVE_STEP_RECONCILE, Issued: issued},
		{Step: internalv1.MoveStep_MOVE_STEP_SETTLE},
	} {
		n.must(t, &internalv1.Command{Operation: &internalv1.Command_MoveNamespace{MoveNamespace: step}})
	}
}
