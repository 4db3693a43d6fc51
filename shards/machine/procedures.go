package machine

import (
	"errors"
	"fmt"
	"iter"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/procedures/config"
	"github.com/flotillakv/flotilla/shards/procedures/lock"
	"github.com/flotillakv/flotilla/shards/procedures/queue"
	"github.com/flotillakv/flotilla/shards/procedures/ratelimit"
	"github.com/flotillakv/flotilla/shards/procedures/registry"
	"github.com/flotillakv/flotilla/shards/procedures/schedule"
	"github.com/flotillakv/flotilla/shards/procedures/trigger"
	"github.com/flotillakv/flotilla/shards/procedures/workgroup"
	"github.com/flotillakv/flotilla/tenancy"
)

// procedures lists all procedures that the machine runs. To add a procedure, add it here.
//
//nolint:gochecknoglobals // a constant table
var procedures = procedure.NewTable(
	lock.Procedure(), queue.Procedure(), schedule.Procedure(), registry.Procedure(), config.Procedure(), workgroup.Procedure(), keysProcedure(),
	ratelimit.Procedure(), trigger.Procedure(),
)

// Ops returns the declarations of all operations of all procedures.
func Ops() []*procedure.Op { return procedures.Ops() }

// Procedures returns all procedures, ordered by ID.
func Procedures() []*procedure.Procedure { return procedures.Procedures() }

// InternalOp returns the operation of a request that only the server may build, or nil.
func InternalOp(req proto.Message) *procedure.Op { return procedures.InternalOp(req) }

// OnLeases returns the procedures that attach objects to leases.
func OnLeases() []*procedure.Procedure { return procedures.OnLeases() }

// CheckRequestID rejects an overlong request ID.
func CheckRequestID(req proto.Message) error {
	if named, ok := req.(interface{ GetRequestId() string }); ok {
		return checkRequestID(named.GetRequestId())
	}
	return nil
}

// CallFreesSpace reports whether a call is accepted even if the disk is nearly full or the namespace has reached its quota.
func CallFreesSpace(call *internalv1.Call) bool {
	op := procedures.OpOf(call)
	return op != nil && op.FreesSpace
}

// Awaited returns the name of the signal that a waiting call waits for. It has the same form as Signal.Name.
func Awaited(call *internalv1.Call) ([]byte, error) { return procedures.Awaited(call) }

// CheckCall validates a call that another node has forwarded. It returns an error if the machine could not run the call.
func CheckCall(call *internalv1.Call, reads bool) error {
	if err := procedures.Check(call, reads); err != nil && !errors.Is(err, procedure.ErrUnknown) {
		return err
	} else if err != nil {
		return &mvcc.InvalidError{Field: "call", Message: "is not supported by this server version"}
	}
	return nil
}

// ReadCall runs a read-only call. clockMS is the current shard clock, for calls that report remaining times. If it is given a
// callback, ReadCall calls that periodically, and stops if the callback returns an error.
func ReadCall(rows Stored, ns tenancy.NamespaceID, clockMS uint64, interrupted func() error, call *internalv1.Call) (*internalv1.CallAnswer, error) {
	work := &readWork{interrupted: interrupted, clockMS: clockMS}
	answer, err := procedures.Read(call, work.over(rows, ns, call))
	if err != nil {
		return nil, err
	}
	answer.RowsVisited = work.rows
	return answer, nil
}

// PollCall checks whether a waiting call, such as a wait for a lock, can complete. It returns the call's response, or nil if
// the call must keep waiting. It can be interrupted in the same way as ReadCall.
func PollCall(rows Stored, ns tenancy.NamespaceID, interrupted func() error, call *internalv1.Call) (*internalv1.CallAnswer, error) {
	work := &readWork{interrupted: interrupted}
	answer, err := procedures.Look(call, work.over(rows, ns, call))
	if answer != nil {
		answer.RowsVisited = work.rows
	}
	return answer, err
}

// runCall runs a call in a transaction of its own.
func runCall(s *scope, call *internalv1.Call) (*internalv1.CallAnswer, error) {
	if CallFreesSpace(call) {
		s.quota = mvcc.Quota{}
	}
	tx := s.begin()
	answer, kept, err := procedures.Apply(call, func(id byte) procedure.Tx { return tx.of(id) })
	if err != nil {
		return nil, orBadEntry(err)
	}
	s.kept, s.forgets = kept, s.forgets || kept == nil
	return answer, tx.commit()
}

// callAgain returns the response for a retry of a call that was already applied. It takes the response that was stored for the
// first attempt.
func callAgain(s *scope, call *internalv1.Call, kept *internalv1.CallAnswer) (*internalv1.CallAnswer, error) {
	// No quota applies to a retry, because the first attempt has already been counted against it.
	s.quota = mvcc.Quota{}
	tx := s.begin()
	answer, err := procedures.Again(call, kept, func(id byte) procedure.Tx { return tx.of(id) })
	if err != nil {
		return nil, orBadEntry(err)
	}
	return answer, tx.commit()
}

// Call implements mvcc.Hooks. It runs a procedure's operation within the current transaction.
func (s *scope) Call(req proto.Message) (proto.Message, error) {
	if fenced, ok := req.(interface{ GetFence() *flotillav1.Fence }); ok && fenced.GetFence() != nil {
		if err := s.CheckFence(fenced.GetFence()); err != nil {
			return nil, err
		}
	}
	answer, err := procedures.Run(req, func(id byte) procedure.Tx { return procedureTx{s.tx, id, true} })
	return answer, orBadEntry(err)
}

// orBadEntry converts the error for an unknown call to ErrBadEntry, which halts the replica. It returns other errors unchanged.
func orBadEntry(err error) error {
	if errors.Is(err, procedure.ErrUnknown) {
		return fmt.Errorf("%w: %w: a newer version wrote it", ErrBadEntry, err)
	}
	return err
}

// callRows wraps procedureRows for a read-only call, and counts the call's work. It implements procedure.Rows.
type callRows struct {
	procedureRows
	stored   Stored
	sendable *internalv1.KeyPrefixes
	work     *readWork
}

// Row implements procedure.Reader.
func (r callRows) Row(key []byte) ([]byte, bool) {
	value, ok := r.procedureRows.Row(key)
	r.work.count(lookupSteps, value, ok)
	return value, ok
}

// HasRow implements procedure.Reader.
func (r callRows) HasRow(key []byte) bool {
	_, ok := r.Row(key)
	return ok
}

// Visit implements procedure.Rows.
func (r callRows) Visit(start, end []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(key, value []byte) bool) {
		for key, value := range r.procedureRows.Visit(start, end) {
			if r.work.count(1, value, true); !yield(key, value) {
				return
			}
		}
	}
}

// ClockMS implements procedure.Env.
func (r callRows) ClockMS() uint64 {
	clock, err := clockOf(r.rows, r.ns, r.work.clockMS)
	if err != nil {
		procedure.Fail(err)
	}
	return clock
}

// Spend implements procedure.Rows.
func (r callRows) Spend(steps int) { r.work.count(min(steps, spentStepsMax), nil, false) }

// The work of a read is measured in steps. One step takes about as long as visiting one key in a range read.
const (
	// lookupSteps is the cost of reading a row by its key.
	lookupSteps = 2
	// stepBytes is how many bytes of a row cost one more step.
	stepBytes = 16 << 10
	// stepsBetweenChecks is the number of steps between two calls of readWork.interrupted. Range reads use the same interval. A
	// procedure's read and a range read are therefore treated as long reads, whose concurrency is limited, after about the same
	// amount of work.
	stepsBetweenChecks = 128
	// spentStepsMax limits the steps that one call of Spend can add. This many steps already move a read into the pool of slots
	// for very long reads (see shards/turns). A higher count would not change that. It would only make the read give up its slot
	// more often before it does the work that it has announced.
	spentStepsMax = 20_000
)

// readWork counts the work of one read, over all its scans and look-ups.
type readWork struct {
	interrupted func() error
	clockMS     uint64 // the shard clock
	rows        uint64 // the number of existing rows visited
	steps       int    // the number of steps since the last call of interrupted
}

// over returns a function that gives a call read access to a procedure's rows. All reads through it are counted in w.
func (w *readWork) over(rows Stored, ns tenancy.NamespaceID, call *internalv1.Call) func(id byte) procedure.Rows {
	return func(id byte) procedure.Rows {
		return callRows{procedureRows{rows, ns, id}, rows, call.GetSendable(), w}
	}
}

func (w *readWork) count(steps int, value []byte, exists bool) {
	if exists {
		w.rows++
	}
	if w.interrupted == nil {
		return
	}
	for w.steps += steps + len(value)/stepBytes; w.steps >= stepsBetweenChecks; w.steps -= stepsBetweenChecks {
		if err := w.interrupted(); err != nil {
			procedure.Fail(err)
		}
	}
}

// MaySend implements procedure.Env.
func (r callRows) MaySend(queue string) bool { return isAmong(r.sendable, queue) }

// isAmong reports whether a name starts with one of the given prefixes. A nil list of prefixes matches every name.
func isAmong(names *internalv1.KeyPrefixes, name string) bool {
	if names == nil {
		return true
	}
	_, ok := tenancy.Prefixes(names.GetPrefixes()).Has([]byte(name))
	return ok
}

// RowsOf returns a read-only view of one procedure's rows in a namespace, for callers that need no limit on their work.
func RowsOf(stored Stored, ns tenancy.NamespaceID, id byte) procedure.Rows {
	return callRows{procedureRows{stored, ns, id}, stored, nil, &readWork{}}
}

// procedureRows reads the rows of one procedure in one namespace.
type procedureRows struct {
	rows Rows
	ns   tenancy.NamespaceID
	id   byte
}

func (r procedureRows) key(name []byte) []byte {
	return append(append(make([]byte, 0, 1+len(name)), r.id), name...)
}

// Row implements procedure.Reader.
func (r procedureRows) Row(key []byte) ([]byte, bool) {
	value, ok, err := r.rows.Row(TableProcedures, r.ns, r.key(key))
	if err != nil {
		procedure.Fail(fmt.Errorf("read a row of a procedure: %w", err))
	}
	return value, ok
}

// HasRow implements procedure.Reader.
func (r procedureRows) HasRow(key []byte) bool {
	_, ok := r.Row(key)
	return ok
}

// Charge implements procedure.Reader. Work is counted only in a transaction.
func (procedureRows) Charge(int) {}

// Visit implements procedure.Rows.
func (r procedureRows) Visit(start, end []byte) iter.Seq2[[]byte, []byte] {
	last := []byte{r.id + 1}
	if len(end) > 0 {
		last = r.key(end)
	}
	return func(yield func(key, value []byte) bool) {
		var err error
		it := r.rows.Rows(TableProcedures, r.ns, r.key(start), last)
		defer func() {
			if err = errors.Join(err, it.Close()); err != nil {
				procedure.Fail(fmt.Errorf("read the rows of a procedure: %w", err))
			}
		}()
		for it.Next() {
			var value []byte
			if value, err = it.Value(); err != nil || !yield(it.Key()[1:], value) {
				return
			}
		}
	}
}
