package worstcase_test

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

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
	"github.com/flotillakv/flotilla/tenancy"
)

// A shard is a state machine and its store, without Raft. It applies each command as a separate log entry and write batch.
type shard struct {
	leasesMax uint64

	tb      testing.TB
	rows    *store.Shard
	machine *machine.Machine
	usage   *usage
	// The namespace and epoch fields identify the target of the next command.
	namespace       tenancy.NamespaceID
	epoch           uint64
	timeMS, clockMS uint64
	// level is the feature level (the version of the state machine's behavior) under test. The first command raises the shard to this
	// level, unless startAt was called earlier.
	level  uint32
	leases int64
}

func newShard(tb testing.TB, rows *store.Shard, level uint32) *shard {
	tb.Helper()
	s := &shard{
		tb: tb, rows: rows, machine: machine.New(), usage: newUsage(), namespace: 1, epoch: 1, level: level,
		timeMS: uint64(time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC).UnixMilli()), clockMS: 1000,
	}
	view := rows.NewView()
	_, err := s.machine.Load(view)
	require.NoError(tb, err)
	require.NoError(tb, view.Close())
	return s
}

// startAt raises the shard to the given feature level. A test case calls it first to run its setup at an older level.
func (s *shard) startAt(level uint32) {
	_, err := s.apply("RaiseLevel", machine.CommandOf(&internalv1.RaiseLevel{Level: level}, nil))
	require.NoError(s.tb, err)
}

// The measure method marks the end of a test case's setup. Only the work after this call is measured.
func (s *shard) measure() {
	s.startAt(s.level)
	s.usage = newUsage()
}

// call runs a request or command that must succeed, and returns its response.
func call[A proto.Message](s *shard, req proto.Message) A {
	s.tb.Helper()
	response, err := s.try(req)
	require.NoError(s.tb, err, "%T", req)
	typed, ok := response.(A)
	require.True(s.tb, ok, "%T", response)
	return typed
}

func (s *shard) do(requests ...proto.Message) {
	s.tb.Helper()
	for _, req := range requests {
		call[proto.Message](s, req)
	}
}

// The attempt method runs a request that may be rejected for exceeding the work limit.
func (s *shard) attempt(req proto.Message) (accepted bool) {
	s.tb.Helper()
	if _, err := s.try(req); err != nil {
		var tooLarge *mvcc.TooLargeError
		require.ErrorAs(s.tb, err, &tooLarge)
		require.Contains(s.tb, []string{"request_work_max", "request_written_bytes_max", "request_rewritten_bytes_max", "txn_keys_max"}, tooLarge.Limit)
		return false
	}
	return true
}

// The `largest` method runs the largest transaction that the shard accepts. It starts with n operations, and retries with fewer until the
// transaction is accepted.
func (s *shard) largest(n int, op func(i int) proto.Message) {
	s.tb.Helper()
	for !s.attempt(txn(n, op)) {
		n = n * 7 / 8
		require.Positive(s.tb, n)
	}
}

// pass advances the wall clock and the shard's clock by d, and then expires leases and fires timers as a leader does.
func (s *shard) pass(d time.Duration) {
	s.advance(d)
	for entries := 0; call[*internalv1.ExpireLeasesResponse](s, &internalv1.ExpireLeases{LeasesMax: 1000, KeysMax: 2000}).GetMore(); entries++ {
		require.Less(s.tb, entries, 100_000, "the timers make no progress")
		s.advance(time.Millisecond)
	}
}

func (s *shard) advance(d time.Duration) {
	s.timeMS += uint64(d.Milliseconds())
	s.clockMS += uint64(d.Milliseconds())
}

// repeat runs a request or command until its response reports that no work remains.
func (s *shard) repeat(req proto.Message) {
	s.tb.Helper()
	type partial interface {
		proto.Message
		GetMore() bool
	}
	for entries := 0; call[partial](s, req).GetMore(); entries++ {
		require.Less(s.tb, entries, 100_000, "%T makes no progress", req)
	}
}

func (s *shard) try(req proto.Message) (proto.Message, error) {
	if s.machine.ShardLevel() == 0 {
		s.startAt(s.level)
	}
	step, op := stepOf(req.ProtoReflect().Descriptor()), cmp.Or(machine.OpOf(req), machine.InternalOp(req))
	if op != nil && machine.ReadOnly(op, req) {
		response, units, err := s.read(op, req)
		s.usage.record(step, units)
		s.usage.total += units
		return response, err
	}
	if command := machine.CommandOf(req, &tenancy.Limits{LeasesMax: 1 << 20}); command.GetOperation() != nil {
		if op != nil {
			command.Level = op.LevelFor(req)
		}
		return s.apply(step, command)
	}
	encoded, err := op.Call(req)
	require.NoError(s.tb, err)
	response, err := s.apply(step, &internalv1.Command{Operation: &internalv1.Command_Call{Call: encoded}})
	if answer, ok := response.(*internalv1.CallAnswer); ok {
		return op.Answer(answer)
	}
	return nil, err
}

func (s *shard) apply(step string, command *internalv1.Command) (proto.Message, error) {
	command.NamespaceId, command.Epoch = uint64(s.namespace), s.epoch
	command.Level, command.LeasesMax = s.machine.ShardLevel(), s.leasesMax
	encoded, err := proto.Marshal(command)
	require.NoError(s.tb, err)
	entry := machine.AppendCommand(machine.AppendHeader(nil, machine.Header{Proposer: 1, TimeMS: s.timeMS, ClockMS: s.clockMS}), encoded)

	began, batch := threadCPU(), s.rows.NewBatch()
	defer func() { require.NoError(s.tb, batch.Close()) }()
	results, err := s.machine.Apply(batch, s.machine.Applied()+1, entry, nil)
	require.NoError(s.tb, err)
	_, err = s.machine.Finish(batch, nil)
	require.NoError(s.tb, err)
	size, skipped := batch.Len(), batch.Skipped()
	require.NoError(s.tb, batch.Commit())
	s.machine.TakeSignals(nil)
	s.usage.recordEntry(step, s.machine.EntryCost(), skipped, size, threadCPU()-began)
	return results[0].Response, results[0].Err
}

// The read method runs a read-only request, which needs no log entry. It estimates the work done from the response size and the number of
// cancellation checks. A read makes one such check per 128 steps.
func (s *shard) read(op *procedure.Op, req proto.Message) (response proto.Message, units int, err error) {
	view := s.rows.NewView()
	defer func() { require.NoError(s.tb, view.Close()) }()
	row, _, err := view.Row(machine.TableState, s.namespace, nil)
	require.NoError(s.tb, err)
	state, _, err := machine.DecodeNamespaceState(row)
	require.NoError(s.tb, err)

	const stepsBetweenChecks = 128
	check := func() error { units += stepsBetweenChecks; return nil }
	switch req := req.(type) {
	case *flotillav1.GetRequest:
		response, err = mvcc.Get(view.Namespace(s.namespace), &state, req)
	case *flotillav1.RangeRequest:
		response, err = mvcc.Range(view.Namespace(s.namespace), &state, req, mvcc.ReadLimits{KeysMax: 1000, BytesMax: 4 << 20, Interrupted: check})
	case *flotillav1.GetLeaseRequest:
		response, err = machine.GetLease(view, s.namespace, s.clockMS, &state, req)
	case *flotillav1.ListLeasesRequest:
		response, err = machine.ListLeases(view, s.namespace, &state, req)
	default:
		encoded, failed := op.Call(req)
		require.NoError(s.tb, failed)
		answer, failed := machine.ReadCall(view, s.namespace, 0, check, encoded)
		require.NoError(s.tb, failed)
		response, err = op.Answer(answer)
	}
	return response, units + proto.Size(response)/work.UnitBytes, err
}

// lease grants a lease that lasts for an hour.
func (s *shard) lease() int64 {
	s.leases++
	s.do(&flotillav1.GrantLeaseRequest{Id: s.leases, Ttl: durationpb.New(time.Hour)})
	return s.leases
}

// txnOpsMax is the default limit on the operations of a transaction.
const txnOpsMax = 128

func txn(n int, op func(i int) proto.Message) *flotillav1.TxnRequest {
	return &flotillav1.TxnRequest{Success: list(n, func(i int) *flotillav1.TxnOperation {
		wrapped := &flotillav1.TxnOperation{}
		mvcc.Choose(wrapped, op(i))
		return wrapped
	})}
}

func list[T any](n int, item func(i int) T) []T {
	items := make([]T, n)
	for i := range items {
		items[i] = item(i)
	}
	return items
}

func name(i int) string { return fmt.Sprintf("n%07d", i) }

// The padded function returns a name of the given length.
func padded(i, length int) string { return name(i) + strings.Repeat("x", length-len(name(i))) }

func pairs(n, valueBytes int) map[string]string {
	all := make(map[string]string, n)
	for i := range n {
		all[strconv.Itoa(i)] = strings.Repeat("x", valueBytes)
	}
	return all
}
