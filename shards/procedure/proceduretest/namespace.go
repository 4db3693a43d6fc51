// Package proceduretest runs procedures sequentially on an in-memory namespace, without a state machine.
package proceduretest

import (
	"bytes"
	"cmp"
	"fmt"
	"iter"
	"maps"
	"math"
	"slices"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/work"
)

// T is the part of a test's interface that both ordinary tests and property tests provide.
type T interface {
	require.TestingT
	Helper()
}

// leasesMax is the highest lease ID that exists in a test namespace. Attaching a name to a higher ID fails.
const leasesMax = 10

// A Timer is a pending timer.
type Timer struct {
	// AtMS is a shard clock time, or Unix milliseconds if Calendar is set.
	AtMS     uint64
	Calendar bool
	Name     string
}

// A Namespace holds one procedure's rows in a namespace. It also serves as the transaction for each command.
type Namespace struct {
	// Rows maps keys to values. Hung maps each name that is attached to a lease to the lease's ID.
	Rows map[string][]byte
	Hung map[string]int64
	// Clock is the shard clock and Time is the Unix time, both in milliseconds. Timers holds the pending timers.
	Clock  uint64
	Time   uint64
	Timers map[Timer]bool
	// Signals, Told and Reads record what the last call did. Signals lists the names that it signaled. Told is the total
	// number of waiters that it asked to wake with SignalSome. Reads is the number of rows that it read.
	Signals     []string
	ClientError int
	Reads       int
	// Part makes each request behave as if it were part of a larger transaction. See procedure.Tx.InTransaction.
	Part bool
	// Most is the maximum number of messages per queue. NoRoom simulates a namespace that has reached its storage quota.
	Most   uint64
	NoRoom bool
	// Barred is a queue that the caller may not send to.
	Barred string
	// NoWrite simulates a caller without the write permission.
	NoWrite bool
	// OldLevel is the shard's feature level, or 0 for the newest.
	OldLevel uint32
	// Overhead is added to the work of each transaction. A high value makes every slice as small as possible.
	Overhead int

	// first is the Namespace of the procedure under test. It holds the clock, the token counter and the stored responses,
	// which all procedures share. others holds the Namespaces of the procedures that it depends on.
	first     *Namespace
	others    []*Namespace
	procedure *procedure.Procedure
	table     *procedure.Table
	token     uint64
	// kept holds the responses that are stored for retries, by request ID.
	kept map[string]*internalv1.CallAnswer
	// changed holds the earlier state of each row that the current command has changed. undo holds the functions that revert the
	// command's changes.
	changed map[string]storedRow
	undo    []func()
	meter   work.Meter
}

// New returns an empty namespace for a procedure and its dependencies.
func New(p *procedure.Procedure, uses ...*procedure.Procedure) *Namespace {
	empty := func(p *procedure.Procedure) *Namespace {
		return &Namespace{procedure: p, Rows: map[string][]byte{}, Hung: map[string]int64{}, Timers: map[Timer]bool{}}
	}
	n := empty(p)
	n.first, n.Time, n.kept = n, 12_345, map[string]*internalv1.CallAnswer{}
	n.table = procedure.NewTable(append([]*procedure.Procedure{p}, uses...)...)
	for _, used := range uses {
		other := empty(used)
		other.first = n
		n.others = append(n.others, other)
	}
	return n
}

// all returns the Namespace of every procedure, starting with the one under test.
func (n *Namespace) all() []*Namespace { return append([]*Namespace{n.first}, n.first.others...) }

// Next implements procedure.Tx.
func (n *Namespace) Next(start, end []byte) (key, value []byte, ok bool) {
	n.Reads++
	first := ""
	for k, stored := range n.stored {
		if k >= string(start) && (len(end) == 0 || k < string(end)) && (!ok || k < first) {
			first, value, ok = k, stored, true
		}
	}
	n.Meter().Read(len(first) + len(value))
	return []byte(first), bytes.Clone(value), ok
}

type storedRow struct {
	value  []byte
	exists bool
}

// stored yields the rows as they were before the current command, in any order.
func (n *Namespace) stored(yield func(key string, value []byte) bool) {
	for key, value := range n.Rows {
		if _, changed := n.changed[key]; !changed && !yield(key, value) {
			return
		}
	}
	for key, row := range n.changed {
		if row.exists && !yield(key, row.value) {
			return
		}
	}
}

// keepRow records the state of a row before the current command changes it.
func (n *Namespace) keepRow(key string) {
	keep(n, n.Rows, key)
	if n.changed == nil {
		n.changed = make(map[string]storedRow)
	}
	if _, changed := n.changed[key]; !changed {
		value, exists := n.Rows[key]
		n.changed[key] = storedRow{value, exists}
	}
}

// Meter implements procedure.Metered. It holds the work of the last request, timer or end of a lease.
func (n *Namespace) Meter() *work.Meter { return &n.first.meter }

// Spent implements procedure.Metered.
func (n *Namespace) Spent() int { return n.first.Overhead + n.Meter().Units() }

// Of implements procedure.Tx.
func (n *Namespace) Of(id byte) procedure.Tx { return n.of(id) }

func (n *Namespace) of(id byte) *Namespace {
	all := n.all()
	return all[slices.IndexFunc(all, func(other *Namespace) bool { return other.procedure.ID == id })]
}

// InTransaction implements procedure.Tx.
func (n *Namespace) InTransaction() bool { return n.first.Part }

// Level implements procedure.Tx.
func (n *Namespace) Level() uint32 { return cmp.Or(n.first.OldLevel, math.MaxUint32) }

// MessagesMax implements procedure.Tx.
func (n *Namespace) MessagesMax() uint64 { return n.first.Most }

// MayWrite implements procedure.Tx.
func (n *Namespace) MayWrite(string) bool { return !n.first.NoWrite }

// MaySend implements procedure.Caller.
func (n *Namespace) MaySend(queue string) bool {
	return n.first.Barred == "" || queue != n.first.Barred
}

// PostponedUntil implements procedure.Tx.
func (*Namespace) PostponedUntil() (untilMS uint64, off bool) { return 0, false }

// Sent implements procedure.Tx.
func (*Namespace) Sent(int) {}

// SignalSome implements procedure.Tx.
func (n *Namespace) SignalSome(name []byte, most int) {
	n.Signal(name)
	n.first.ClientError += most
}

// begin resets the per-command state.
func (n *Namespace) begin() {
	n.first.meter = work.Meter{}
	for _, one := range n.all() {
		one.undo, one.Reads, one.changed = nil, 0, nil
	}
}

// Row implements procedure.Tx.
func (n *Namespace) Row(key []byte) ([]byte, bool) {
	n.Reads++
	value, ok := n.Rows[string(key)]
	n.Meter().Read(len(key) + len(value))
	return value, ok
}

// Visit implements procedure.Rows.
func (n *Namespace) Visit(start, end []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(key, value []byte) bool) {
		for _, key := range slices.Sorted(maps.Keys(n.Rows)) {
			within := key >= string(start) && (len(end) == 0 || key < string(end))
			if within && !yield([]byte(key), n.Rows[key]) {
				return
			}
		}
	}
}

// SetRow implements procedure.Tx.
func (n *Namespace) SetRow(key, value []byte) {
	n.keepRow(string(key))
	n.Meter().Write(len(key) + len(value))
	n.Rows[string(key)] = value
}

// AddRow implements procedure.Tx. Unlike the state machine, it fails if the row exists.
func (n *Namespace) AddRow(key, value []byte) {
	if _, there := n.Rows[string(key)]; there {
		procedure.Fail(fmt.Errorf("%w: %q is added, and there", procedure.ErrBadRow, key))
	}
	n.SetRow(key, value)
}

// DeleteRow implements procedure.Tx.
func (n *Namespace) DeleteRow(key []byte) {
	n.keepRow(string(key))
	n.Meter().Write(len(key))
	delete(n.Rows, string(key))
}

// keep records how to restore a map entry to its current value, in case the command is rejected.
func keep[K comparable, V any](n *Namespace, in map[K]V, key K) {
	before, ok := in[key]
	n.undo = append(n.undo, func() {
		if in[key] = before; !ok {
			delete(in, key)
		}
	})
}

// AttachToLease implements procedure.Tx.
func (n *Namespace) AttachToLease(lease int64, name []byte) error {
	if lease > leasesMax {
		return mvcc.ErrLeaseNotFound
	}
	keep(n, n.Hung, string(name))
	n.Hung[string(name)] = lease
	return nil
}

// DetachFromLease implements procedure.Tx.
func (n *Namespace) DetachFromLease(lease int64, name []byte) {
	if n.Hung[string(name)] == lease {
		keep(n, n.Hung, string(name))
		delete(n.Hung, string(name))
	}
}

// WakeAt implements procedure.Tx.
func (n *Namespace) WakeAt(clockMS uint64, name []byte) {
	n.set(Timer{AtMS: clockMS, Name: string(name)})
}

// WakeOn implements procedure.Tx.
func (n *Namespace) WakeOn(timeMS uint64, name []byte) {
	n.set(Timer{AtMS: timeMS, Calendar: true, Name: string(name)})
}

func (n *Namespace) set(t Timer) {
	if _, ok := n.procedure.DescribeTimer([]byte(t.Name)); !ok && n.procedure.Timers != nil {
		procedure.Fail(fmt.Errorf("%w: the kind of timer %q is missing from Procedure.Timers", procedure.ErrBadRow, t.Name))
	}
	n.Meter().Write(len(t.Name))
	keep(n, n.Timers, t)
	n.Timers[t] = true
}

// CancelWakeAt implements procedure.Tx.
func (n *Namespace) CancelWakeAt(clockMS uint64, name []byte) {
	n.unset(Timer{AtMS: clockMS, Name: string(name)})
}

// CancelWakeOn implements procedure.Tx.
func (n *Namespace) CancelWakeOn(timeMS uint64, name []byte) {
	n.unset(Timer{AtMS: timeMS, Calendar: true, Name: string(name)})
}

func (n *Namespace) unset(t Timer) {
	n.Meter().Write(len(t.Name))
	keep(n, n.Timers, t)
	delete(n.Timers, t)
}

// Full implements procedure.Tx.
func (n *Namespace) Full() bool { return n.first.NoRoom }

// Fits implements procedure.Limited.
func (n *Namespace) Fits(uint64) bool { return !n.first.NoRoom }

// Applied implements procedure.Tx.
func (n *Namespace) Applied(id string) bool { return n.first.kept[id] != nil }

// SetApplied implements procedure.Tx.
func (n *Namespace) SetApplied(id string) { n.first.kept[id] = &internalv1.CallAnswer{} }

// ClockMS implements procedure.Tx.
func (n *Namespace) ClockMS() uint64 { return n.first.Clock }

// NextToken implements procedure.Tx.
func (n *Namespace) NextToken() uint64 { n.first.token++; return n.first.token }

// TimeMS implements procedure.Tx.
func (n *Namespace) TimeMS() uint64 { return n.first.Time }

// Signal implements procedure.Tx.
func (n *Namespace) Signal(name []byte) { n.first.Signals = append(n.first.Signals, string(name)) }

// Do runs a request in the same way as the state machine. A rejected request changes nothing.
func (n *Namespace) Do(t T, req proto.Message) (proto.Message, error) {
	t.Helper()
	op := cmp.Or(n.table.Op(req), n.table.InternalOp(req))
	call, err := op.Call(req)
	require.NoError(t, err)
	n.Signals, n.ClientError = nil, 0
	n.begin()
	var answer *internalv1.CallAnswer
	begin := n.Of
	if op.Reads() {
		answer, err = n.table.Read(call, n.rows)
	} else if answer = n.kept[call.GetRequestId()]; answer != nil {
		answer, err = n.table.Again(call, answer, begin)
	} else {
		token := n.token
		var kept *internalv1.CallAnswer
		if answer, kept, err = n.table.Apply(call, begin); err == nil && call.GetRequestId() != "" && kept != nil {
			n.kept[call.GetRequestId()] = kept
		}
		if err != nil {
			for _, one := range n.all() {
				for _, undo := range slices.Backward(one.undo) {
					undo()
				}
			}
			n.token = token
		}
	}

	if err != nil {
		return nil, err
	}
	return op.Answer(answer)
}

// DoTogether runs writes as parts of one transaction, in which Next does not see the earlier parts. Each must succeed.
func (n *Namespace) DoTogether(t T, requests ...proto.Message) {
	t.Helper()
	n.begin()
	n.Part = true
	for _, req := range requests {
		call, err := n.table.Op(req).Call(req)
		require.NoError(t, err)
		_, _, err = n.table.Apply(call, n.Of)
		require.NoError(t, err)
	}
	n.Part = false
}

// Ready reports whether a waiting request would return now.
func (n *Namespace) Ready(t T, req proto.Message) bool {
	t.Helper()
	op := n.table.Op(req)
	if !op.Waits() {
		return true
	}
	call, err := op.Call(req)
	require.NoError(t, err)
	answer, err := n.table.Look(call, n.rows)
	return answer != nil || err != nil
}

func (n *Namespace) rows(id byte) procedure.Rows { return n.of(id) }

// EndLease ends a lease in the same way as the state machine.
func (n *Namespace) EndLease(t T, lease int64) {
	t.Helper()
	n.Signals, n.ClientError = nil, 0
	n.begin()
	for _, name := range slices.Sorted(maps.Keys(n.Hung)) {
		if n.Hung[name] == lease {
			n.DetachFromLease(lease, []byte(name))
			n.procedure.LeaseEnded(n, []byte(name))
		}
	}
}

// Pass advances both clocks by the given number of milliseconds, and fires the timers that become due.
func (n *Namespace) Pass(t T, clockMS uint64) {
	t.Helper()
	n.Signals, n.ClientError = nil, 0
	n.Clock += clockMS
	n.Time += clockMS
	for n.FireTimer(t) {
	}
}

// FireTimer fires the earliest timer that is due. It returns false if no timer is due.
func (n *Namespace) FireTimer(t T) bool {
	t.Helper()
	var whose *Namespace
	var due Timer
	for _, one := range n.all() {
		for timer := range one.Timers {
			reached := n.Clock
			if timer.Calendar {
				reached = n.Time
			}
			if timer.AtMS <= reached && (whose == nil || timer.AtMS < due.AtMS || timer.AtMS == due.AtMS && timer.Name < due.Name) {
				whose, due = one, timer
			}
		}
	}
	if whose == nil {
		return false
	}
	n.begin()
	delete(whose.Timers, due)
	whose.procedure.Wake(whose, []byte(due.Name))
	return true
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
