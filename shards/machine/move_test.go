package machine_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

const moving = 7

func step(epoch uint64, req *internalv1.MoveNamespace) *internalv1.Command {
	return &internalv1.Command{NamespaceId: moving, Epoch: epoch, Operation: &internalv1.Command_MoveNamespace{MoveNamespace: req}}
}

// mover moves a namespace between two machines, one step at a time.
type mover struct {
	t        *testing.T
	from, to *shard
	epoch    uint64 // the namespace's current ownership epoch
	place    []byte
	bytesMax uint32
	// The "now" field is the wall clock. The "ahead" field is the offset of each shard's clock from the wall clock.
	now   uint64
	ahead map[*shard]uint64
}

func (m *mover) do(at *shard, command *internalv1.Command) machine.Result {
	m.t.Helper()
	m.now++
	return at.at(m.now, m.now+m.ahead[at], command)
}

func (m *mover) step(at *shard, epoch uint64, req *internalv1.MoveNamespace) *internalv1.MoveNamespaceResponse {
	m.t.Helper()
	result := m.do(at, step(epoch, req))
	require.NoError(m.t, result.Err)
	response, ok := result.Response.(*internalv1.MoveNamespaceResponse)
	require.True(m.t, ok)
	return response
}

func (m *mover) begin() {
	m.t.Helper()
	m.step(m.from, m.epoch, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_FOLLOW})
	m.place = m.step(m.to, m.epoch+1, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_RECEIVE}).GetTo()
}

// copy copies the next part of the namespace to the target shard, and reports whether more parts remain.
func (m *mover) copy() (more bool) {
	m.t.Helper()
	view := m.from.rows.NewView()
	part, err := machine.Export(view, moving, &internalv1.ExportNamespace{From: m.place, BytesMax: m.bytesMax})
	require.NoError(m.t, err)
	require.NoError(m.t, view.Close())
	req := &internalv1.MoveNamespace{
		Step: internalv1.MoveStep_MOVE_STEP_RECEIVE, From: m.place, To: part.GetTo(), Rows: part.GetRows(), Answers: part.GetAnswers(),
	}
	if part.GetState() != nil {
		req.Step, req.State = internalv1.MoveStep_MOVE_STEP_ARRIVE, part.GetState()
	}
	m.step(m.to, m.epoch+1, req)
	m.step(m.to, m.epoch+1, req) // repeat the step, to simulate a delayed duplicate
	m.place = part.GetTo()
	return part.GetMore()
}

// finish completes the move.
func (m *mover) finish() {
	m.t.Helper()
	m.step(m.from, m.epoch+1, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_LEAVE})
	for m.copy() {
	}
	m.epoch++
	m.settle(m.to)
}

func (m *mover) settle(at *shard) {
	m.t.Helper()
	for m.step(at, m.epoch, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_SETTLE, RowsMax: 3}).GetMore() {
	}
}

// drop deletes a shard's leftover copy of the namespace.
func (m *mover) drop(at *shard, epoch uint64) {
	m.t.Helper()
	for more := true; more; {
		result := m.do(at, &internalv1.Command{NamespaceId: moving, Epoch: epoch, Operation: &internalv1.Command_DropNamespaceSlice{
			DropNamespaceSlice: &internalv1.DropNamespaceSlice{RowsMax: 5, Moved: true},
		}})
		require.NoError(m.t, result.Err)
		response, ok := result.Response.(*internalv1.DropNamespaceSliceResponse)
		require.True(m.t, ok)
		more = response.GetMore()
	}
}

// contentOf returns the rows of the test namespace on a shard, so that shards can be compared. It omits the namespace's counters,
// its leases and the state of the move.
func contentOf(t *testing.T, s *shard) map[string]string {
	t.Helper()
	view := s.rows.NewView()
	defer func() { require.NoError(t, view.Close()) }()
	content := make(map[string]string)
	for _, table := range []machine.Table{
		machine.TableLeaseKeys, machine.TableLeaseHeld, machine.TableStoredHours, machine.TableProcedures, machine.TableDeletions,
	} {
		it := view.Rows(table, moving, nil, nil)
		for it.Next() {
			value, err := it.Value()
			require.NoError(t, err)
			content[fmt.Sprintf("%d %q", table, it.Key())] = string(value)
		}
		require.NoError(t, it.Close())
	}

	versions := view.AllVersions(moving, nil, 0)
	for versions.Next() {
		value, err := versions.Value()
		require.NoError(t, err)
		content[fmt.Sprintf("version %q %d", versions.Key(), versions.Revision())] = string(value)
	}
	require.NoError(t, versions.Close())

	events := view.Namespace(moving).Events(0, 0)
	for events.Next() {
		content[fmt.Sprintf("event %d %d", events.Revision(), events.Sub())] = string(events.Key())
	}
	require.NoError(t, events.Close())
	return content
}

// leasesOf returns the rows of the namespace's leases.
func leasesOf(t *testing.T, s *shard) map[string]string {
	t.Helper()
	view := s.rows.NewView()
	defer func() { require.NoError(t, view.Close()) }()
	leases := make(map[string]string)
	it := view.Rows(machine.TableLeases, 0, machine.LeaseKey(moving, 0), machine.LeaseKey(moving+1, 0))
	for it.Next() {
		value, err := it.Value()
		require.NoError(t, err)
		leases[string(it.Key())] = string(value)
	}
	require.NoError(t, it.Close())
	return leases
}

func levelled(t *testing.T) *shard {
	t.Helper()
	s := newShard(t)
	s.entry(1, raise(machine.Level))
	return s
}

// A replica that has restarted must store the same state as a replica that has kept running.
func TestNamespaceMovedBackToAShardHasTheSameStateAfterARestart(t *testing.T) {
	t.Parallel()
	running, restarted := levelled(t), levelled(t)
	for _, s := range []*shard{running, restarted} {
		m := &mover{t: t}
		send := callOf(t, moving, &flotillav1.SendMessagesRequest{Queue: "q", Messages: []*flotillav1.NewMessage{{}}})
		send.KeysMax, send.MessagesMax = 100, 100
		require.NoError(t, m.do(s, send).Err)
		if m.drop(s, 2); s == restarted {
			s.load()
		}
		m.step(s, 3, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_RECEIVE})
	}
	require.Equal(t, running.hash(), restarted.hash())
}

// A replica that has restarted must store the same state as a replica that has kept running.
func TestTimersOfADroppedNamespaceAreDeletedWithOrWithoutARestart(t *testing.T) {
	t.Parallel()
	running, restarted := levelled(t), levelled(t)
	expire := &internalv1.Command{Operation: &internalv1.Command_ExpireLeases{ExpireLeases: &internalv1.ExpireLeases{LeasesMax: 10, KeysMax: 10}}}
	drop := &internalv1.Command{NamespaceId: moving, Epoch: 3, Operation: &internalv1.Command_DropNamespaceSlice{
		DropNamespaceSlice: &internalv1.DropNamespaceSlice{RowsMax: 100},
	}}

	for _, s := range []*shard{running, restarted} {
		m := &mover{t: t}
		delayed := []*flotillav1.NewMessage{{Delay: durationpb.New(time.Second)}}
		require.NoError(t, m.do(s, callOf(t, moving, &flotillav1.SendMessagesRequest{Queue: "q", Messages: delayed})).Err)
		m.step(s, 1, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_FOLLOW})
		m.step(s, 2, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_LEAVE})
		m.now += 2000
		require.NoError(t, m.do(s, expire).Err)
		require.NoError(t, m.do(s, drop).Err)
		if s == restarted {
			s.load()
		}
		before := timerRows(t, s)
		require.NoError(t, m.do(s, expire).Err)
		require.Less(t, timerRows(t, s), before)
	}
	require.Equal(t, running.hash(), restarted.hash())
}

func timerRows(t *testing.T, s *shard) (count int) {
	t.Helper()
	view := s.rows.NewView()
	it := view.Rows(machine.TableTimers, 0, nil, nil)
	for it.Next() {
		count++
	}
	require.NoError(t, it.Close())
	require.NoError(t, view.Close())
	return count
}

// TestNamespaceMoves moves a namespace back and forth while writing to it. The target must always end up with the same contents.
func TestNamespaceMoves(t *testing.T) {
	t.Parallel()
	for seed := range uint64(20) {
		chance := rand.New(rand.NewPCG(seed, 1))
		one, other := levelled(t), levelled(t)
		m := &mover{t: t, from: one, to: other, epoch: 1, bytesMax: uint32(100 + chance.IntN(3000)), now: 1000, ahead: map[*shard]uint64{other: 90_000_000}}
		writes := 0
		write := func() {
			writes++
			m.now += uint64(chance.IntN(50))
			key, queue, id := fmt.Sprintf("k%d", chance.IntN(30)), fmt.Sprint("q", chance.IntN(3)), fmt.Sprint(writes)
			var command *internalv1.Command
			switch chance.IntN(8) {
			case 0:
				command = &internalv1.Command{Operation: &internalv1.Command_Delete{
					Delete: &flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Key{Key: []byte(key)}},
				}}
			case 1:
				command = &internalv1.Command{Operation: &internalv1.Command_GrantLease{GrantLease: &internalv1.GrantLease{
					Request: &flotillav1.GrantLeaseRequest{Id: int64(writes), Ttl: &durationpb.Duration{Seconds: 3600}}, LeasesMax: 1000,
				}}}
			case 2:
				command = callOf(t, moving, &flotillav1.SendMessagesRequest{Queue: queue, Messages: []*flotillav1.NewMessage{{Body: []byte(key)}}})
			case 3:
				command = callOf(t, moving, &flotillav1.ReceiveMessagesRequest{Queue: queue, Limit: 2, RequestId: id})
			case 4:
				command = &internalv1.Command{Operation: &internalv1.Command_Compact{Compact: &flotillav1.CompactRequest{Revision: uint64(1 + writes/4)}}}
			default:
				command = put(moving, 0, key, fmt.Sprint("value ", writes), id)
			}

			command.NamespaceId, command.Epoch = moving, m.epoch
			if err := m.do(m.from, command).Err; err != nil {
				require.True(t, mvcc.IsRefusal(err), "%v", err)
				require.NotErrorAs(t, err, new(*machine.WrongEpochError))
			}
			if chance.IntN(8) == 0 { // purge, as the shard's leader would
				m.do(m.from, &internalv1.Command{Operation: &internalv1.Command_PurgeSlice{PurgeSlice: &internalv1.PurgeSlice{EventsMax: 10}}})
			}
		}

		for range 100 {
			write()
		}
		for range 3 {
			m.begin()
			for parts := 0; m.copy() || parts < 5; parts++ {
				write()
				if chance.IntN(10) == 0 {
					m.from.load() // simulate a restart
					m.to.load()
				}
			}
			write()
			m.step(m.from, m.epoch+1, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_LEAVE})
			require.ErrorAs(t, m.do(m.from, put(moving, m.epoch, "late", "", "")).Err, new(*machine.WrongEpochError))
			m.finish()
			require.Equal(t, contentOf(t, m.from), contentOf(t, m.to), "seed %d", seed)
			require.NotEmpty(t, leasesOf(t, m.to))
			require.Len(t, leasesOf(t, m.to), m.to.machine.Leases())
			require.Equal(t, leasesOf(t, m.from), leasesOf(t, m.to), "seed %d", seed)
			m.drop(m.from, m.epoch)
			require.Empty(t, contentOf(t, m.from))
			m.from, m.to, m.place = m.to, m.from, nil
			for range 20 {
				write()
			}
		}
	}
}

// expire expires the leases and fires the timers that are due, as the shard's leader would.
func (m *mover) expire(at *shard) {
	m.t.Helper()
	for range 3 { // a timer can set another timer that is due immediately
		result := m.do(at, &internalv1.Command{Operation: &internalv1.Command_ExpireLeases{ExpireLeases: &internalv1.ExpireLeases{LeasesMax: 100, KeysMax: 100}}})
		require.NoError(m.t, result.Err)
	}
}

// inNamespace sets a command's namespace ID and epoch to those of the namespace that is being moved.
func (m *mover) inNamespace(c *internalv1.Command) *internalv1.Command {
	c.NamespaceId, c.Epoch = moving, m.epoch
	return c
}

// Leases and visibility timeouts must have the same time left after a move. They are paused while no shard serves the namespace.
func TestMovingANamespacePreservesItsRemainingTimeouts(t *testing.T) {
	t.Parallel()
	for name, stays := range map[string]bool{"moved": false, "given up": true, "moved, and opened again": false} {
		for _, aheadMS := range []uint64{0, 50_000_000} {
			t.Run(fmt.Sprint(name, aheadMS), func(t *testing.T) {
				t.Parallel()
				one, other := levelled(t), levelled(t)
				m := &mover{t: t, from: one, to: other, epoch: 1, bytesMax: 1000, now: 100_000, ahead: map[*shard]uint64{other: aheadMS, one: 7000}}
				get := func(at *shard, key string) bool {
					view := at.rows.NewView()
					defer func() { require.NoError(t, view.Close()) }()
					_, stored, ok, err := view.Namespace(moving).Version([]byte(key), math.MaxUint64)
					require.NoError(t, err)
					version, err := mvcc.DecodeVersion(stored)
					return ok && err == nil && !version.Tombstone
				}
				receive := func(at *shard) int {
					result := m.do(at, m.inNamespace(callOf(t, moving, &flotillav1.ReceiveMessagesRequest{Queue: "q", Visibility: durationpb.New(10 * time.Second)})))
					require.NoError(t, result.Err)
					answer, ok := result.Response.(*internalv1.CallAnswer)
					require.True(t, ok)
					var received flotillav1.ReceiveMessagesResponse
					require.NoError(t, proto.Unmarshal(answer.GetAnswer(), &received))
					return len(received.GetMessages())
				}
				require.NoError(t, m.do(one, m.inNamespace(&internalv1.Command{Operation: &internalv1.Command_GrantLease{GrantLease: &internalv1.GrantLease{
					Request: &flotillav1.GrantLeaseRequest{Id: 5, Ttl: &durationpb.Duration{Seconds: 10}}, LeasesMax: 10,
				}}})).Err)
				require.NoError(t, m.do(one, m.inNamespace(&internalv1.Command{Operation: &internalv1.Command_Put{Put: &flotillav1.PutRequest{Key: []byte("leased"), Lease: 5}}})).Err)
				require.NoError(t, m.do(one, m.inNamespace(callOf(t, moving, &flotillav1.SendMessagesRequest{Queue: "q", Messages: []*flotillav1.NewMessage{{Body: []byte("m")}}}))).Err)
				require.Equal(t, 1, receive(one))

				m.now += 4000
				m.begin()
				for m.copy() {
				}
				m.step(one, m.epoch+1, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_LEAVE})
				m.now += 60_000
				m.expire(one)
				m.expire(other)
				at := other
				if stays {
					at = one
					m.step(one, 3, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_STAY})
					m.drop(other, 3)
					m.epoch = 4
					m.settle(one)
				} else {
					m.finish()
				}
				if name == "moved, and opened again" {
					at.load()
				}
				m.expire(at)
				require.True(t, get(at, "leased"))
				require.Zero(t, receive(at))
				m.now += 5500
				m.expire(at)
				require.True(t, get(at, "leased"))
				require.Zero(t, receive(at))
				m.now += 1500
				m.expire(at)
				require.False(t, get(at, "leased"))
				require.Equal(t, 1, receive(at))
			})
		}
	}
}

// While a namespace is being dropped, a replica must have the same leases in memory whether or not it has restarted. The test covers
// three shards: the source of a completed move, its target, and the target of an unfinished move.
func TestLeasesOfANamespaceBeingDroppedAreTheSameAfterARestart(t *testing.T) {
	t.Parallel()
	one, other := levelled(t), levelled(t)
	m := &mover{t: t, from: one, to: other, epoch: 1, bytesMax: 1000, now: 100_000, ahead: map[*shard]uint64{other: 50_000_000}}
	for id := range int64(3) {
		require.NoError(t, m.do(one, m.inNamespace(&internalv1.Command{Operation: &internalv1.Command_GrantLease{GrantLease: &internalv1.GrantLease{
			Request: &flotillav1.GrantLeaseRequest{Id: 1 + id, Ttl: &durationpb.Duration{Seconds: 10}}, LeasesMax: 10,
		}}})).Err)
	}

	m.begin()
	for m.copy() {
	}
	m.finish()
	require.Equal(t, 3, other.machine.Leases())

	third := levelled(t) // the target of a move that never completes
	m.from, m.to, m.place = other, third, nil
	m.begin()
	for m.copy() {
	}
	require.Len(t, leasesOf(t, third), 3)

	for at, left := range map[*shard]int{one: 0, other: 2, third: 0} {
		require.NoError(t, m.do(at, &internalv1.Command{NamespaceId: moving, Epoch: m.epoch + 2, Operation: &internalv1.Command_DropNamespaceSlice{
			DropNamespaceSlice: &internalv1.DropNamespaceSlice{RowsMax: 1, Moved: at == other}, // the leases must be the same for either value of Moved
		}}).Err)
		require.Equal(t, left, at.machine.Leases())
		ends, ok := at.machine.NextExpiry()
		at.load()
		require.Equal(t, left, at.machine.Leases())
		again, okAgain := at.machine.NextExpiry()
		require.Equal(t, []any{ends, ok}, []any{again, okAgain})
	}
}

// Move steps that are out of order or have a stale epoch must be rejected.
func TestStaleOrOutOfOrderMoveStepsAreRejected(t *testing.T) {
	t.Parallel()
	one, other := levelled(t), levelled(t)
	m := &mover{t: t, from: one, to: other, epoch: 1, bytesMax: 1000, now: 1000, ahead: map[*shard]uint64{}}
	refused := func(at *shard, epoch uint64, kind internalv1.MoveStep) {
		t.Helper()
		before := contentOf(t, at)
		result := m.do(at, step(epoch, &internalv1.MoveNamespace{Step: kind}))
		require.True(t, mvcc.IsRefusal(result.Err), "%v", result.Err)
		require.Equal(t, before, contentOf(t, at))
	}
	require.NoError(t, m.do(one, put(moving, 1, "k", "v", "")).Err)
	refused(one, 1, internalv1.MoveStep_MOVE_STEP_UNSPECIFIED)
	refused(one, 2, internalv1.MoveStep_MOVE_STEP_LEAVE)
	refused(one, 2, internalv1.MoveStep_MOVE_STEP_RECEIVE)
	refused(one, 2, internalv1.MoveStep_MOVE_STEP_ARRIVE)
	refused(other, 2, internalv1.MoveStep_MOVE_STEP_ARRIVE)
	m.begin()
	refused(other, 2, internalv1.MoveStep_MOVE_STEP_FOLLOW)
	refused(other, 2, internalv1.MoveStep_MOVE_STEP_STAY)
	m.finish()
	refused(one, 1, internalv1.MoveStep_MOVE_STEP_FOLLOW)
	refused(one, 1, internalv1.MoveStep_MOVE_STEP_STAY)
	m.drop(one, 2)
	refused(one, 2, internalv1.MoveStep_MOVE_STEP_STAY)
	refused(one, 2, internalv1.MoveStep_MOVE_STEP_RECEIVE)
	require.EqualValues(t, 3, revision(t, m.do(other, put(moving, 2, "k", "w", ""))))

	old := newShard(t)
	require.True(t, m.step(old, 1, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_FOLLOW}).GetNotYet(), "the shard's level is too low for moves")
}

// Each exported part becomes a command on the target shard, so its size must be limited even if the rows are large.
func TestEachChunkOfANamespaceExportHasASizeLimit(t *testing.T) {
	t.Parallel()
	one, other := levelled(t), levelled(t)
	m := &mover{t: t, from: one, to: other, epoch: 1, bytesMax: 64 << 10, now: 1000}
	require.NoError(t, m.do(one, put(moving, 1, "first", "", "")).Err)
	m.begin()
	m.copy()
	for i := range 100 {
		require.NoError(t, m.do(one, put(moving, 1, fmt.Sprint("k", i), string(make([]byte, 10_000)), "")).Err)
		require.NoError(t, m.do(one, callOf(t, moving, &flotillav1.SendMessagesRequest{
			Queue: "q", Messages: []*flotillav1.NewMessage{{Body: make([]byte, 10_000)}},
		})).Err)
	}
	for more := true; more; {
		view := one.rows.NewView()
		part, err := machine.Export(view, moving, &internalv1.ExportNamespace{From: m.place, BytesMax: m.bytesMax})
		require.NoError(t, err)
		require.NoError(t, view.Close())
		require.Less(t, proto.Size(part), 100<<10)
		more = m.copy()
	}
	m.finish()
	require.Equal(t, contentOf(t, one), contentOf(t, other))
}

// The STAY step aborts the move of a namespace. If that step is delayed until the next move has begun, it must not abort that move too.
func TestDelayedAbortDoesNotAffectTheNextMove(t *testing.T) {
	t.Parallel()
	one, other := levelled(t), levelled(t)
	m := &mover{t: t, from: one, to: other, epoch: 1, bytesMax: 1 << 20, now: 1000}
	send := func() {
		require.NoError(t, m.do(one, m.inNamespace(callOf(t, moving, &flotillav1.SendMessagesRequest{
			Queue: "q", Messages: []*flotillav1.NewMessage{{Body: []byte("m")}},
		}))).Err)
	}

	stay := step(3, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_STAY})
	send()
	m.begin()
	m.copy()
	require.NoError(t, m.do(one, stay).Err)

	m.drop(other, 3)
	m.epoch, m.place = 4, nil
	m.settle(one)
	m.begin()
	send()
	for m.copy() {
	}
	require.ErrorAs(t, m.do(one, stay).Err, new(*machine.WrongEpochError))

	send()
	m.finish()
	require.Equal(t, contentOf(t, one), contentOf(t, other))
}

// A namespace moves just after the end of an hour, to a shard whose time is slightly behind and still in that hour. The storage
// usage of that hour must not be lost.
func TestHourlyUsageSurvivesAMove(t *testing.T) {
	t.Parallel()
	one, other := levelled(t), levelled(t)
	do := func(at *shard, ms, epoch uint64, req *internalv1.MoveNamespace) *internalv1.MoveNamespaceResponse {
		t.Helper()
		result := at.at(ms, ms, step(epoch, req))
		require.NoError(t, result.Err)
		response, ok := result.Response.(*internalv1.MoveNamespaceResponse)
		require.True(t, ok)
		return response
	}

	const behind = 1000
	require.NoError(t, one.at(10*hourMS, 10*hourMS, put(moving, 1, "k", string(make([]byte, 1000)), "")).Err)
	now := uint64(11*hourMS + 100)
	do(one, now, 1, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_FOLLOW})
	place := do(other, now-behind, 2, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_RECEIVE}).GetTo()
	do(one, now, 2, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_LEAVE})
	view := one.rows.NewView()
	part, err := machine.Export(view, moving, &internalv1.ExportNamespace{From: place, BytesMax: 1 << 20})
	require.NoError(t, err)
	require.NoError(t, view.Close())

	do(other, now-behind, 2, &internalv1.MoveNamespace{
		Step: internalv1.MoveStep_MOVE_STEP_ARRIVE, From: place, To: part.GetTo(), Rows: part.GetRows(), State: part.GetState(),
	})
	before := other.stored(moving, 10, 11, 12*hourMS)
	for i, ms := range []uint64{now + 10 - behind, now + 5000 - behind} {
		require.NoError(t, other.at(ms, ms, put(moving, 2, "l", string(make([]byte, i+1)), "")).Err)
	}
	require.InDelta(t, before[10], other.stored(moving, 10, 11, 12*hourMS)[10], 10_000)
}
