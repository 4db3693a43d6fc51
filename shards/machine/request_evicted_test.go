package machine_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/shards/store/storetest"
	"github.com/flotillakv/flotilla/tenancy"
)

// smallShard returns a shard that holds few responses in memory.
func smallShard(t *testing.T, answersMax int) *shard {
	t.Helper()
	s := newShard(t)
	s.answersMax = answersMax
	s.load()
	s.entry(1, raise(machine.Level))
	return s
}

// flood writes to a namespace with request IDs that consist of a prefix and a number.
func (s *shard) flood(atMS, ns, epoch uint64, prefix string, count int) {
	s.t.Helper()
	var commands []*internalv1.Command
	for i := range count {
		commands = append(commands, put(ns, epoch, "flood", "v", fmt.Sprint(prefix, i)))
	}
	for _, result := range s.entry(atMS, commands...) {
		require.NoError(s.t, result.Err)
	}
}

func (s *shard) evictedRows(ns tenancy.NamespaceID) (count int) {
	s.t.Helper()
	view := s.rows.NewView()
	defer func() { require.NoError(s.t, view.Close()) }()
	it := view.Rows(machine.TableEvicted, ns, nil, nil)
	for it.Next() {
		count++
	}
	require.NoError(s.t, it.Close())
	return count
}

func (s *shard) fireTimers(atMS uint64) {
	s.t.Helper()
	for s.expire(atMS, 100, 100).GetMore() {
	}
}

func TestChosenRequestIDOutlivesItsEviction(t *testing.T) {
	t.Parallel()
	s := smallShard(t, 10)
	first := revision(t, s.entry(1000, compared(put(1, 1, "k", "v", "order-7")))[0])
	s.flood(9000, 1, 1, "other-", 3000)
	s.load()
	s.fireTimers(10 * minuteMS)

	require.Equal(t, first, revision(t, s.entry(10*minuteMS+1000, compared(put(1, 1, "k", "v", "order-7")))[0]))
	var reused *machine.RequestIDReusedError
	require.ErrorAs(t, s.entry(10*minuteMS+1000, compared(put(1, 1, "k", "different", "order-7")))[0].Err, &reused)

	s.fireTimers(20 * minuteMS)
	require.Zero(t, s.evictedRows(1))
	require.Zero(t, timerRows(t, s), "an idle namespace has no background work")
}

func TestLateRetryOfAGeneratedRequestIDIsRejected(t *testing.T) {
	t.Parallel()
	s := smallShard(t, 100)
	s.flood(1000, 1, 1, "sdk~early~", 100)
	s.flood(7000, 1, 1, "sdk~later~", 100)
	require.Equal(t, 1, s.evictedRows(1), "a group needs one row")

	before := s.keys(1)
	require.ErrorIs(t, s.entry(8000, put(1, 1, "flood", "v", "sdk~early~5"))[0].Err, machine.ErrForgotten)
	require.Equal(t, before, s.keys(1))
	require.NoError(t, s.entry(8000, put(2, 1, "k", "v", "sdk~early~5"))[0].Err, "another namespace is not affected")
	require.NoError(t, s.entry(8000, put(1, 1, "k", "v", "sdk~later~100"))[0].Err)

	require.NoError(t, s.entry(8000, grant(1, 1, time.Minute))[0].Err)
	release := &internalv1.Command{NamespaceId: 1, Epoch: 1, Operation: &internalv1.Command_RevokeLease{
		RevokeLease: &flotillav1.RevokeLeaseRequest{RequestId: "sdk~early~100", Id: 1},
	}}
	require.NoError(t, s.entry(8000, release)[0].Err, "a release is never rejected")
}

// With many busy namespaces, a response can be evicted while its client is still generating IDs in the same group.
func TestFirstAttemptsSucceedWhileTheirGroupIsEvicted(t *testing.T) {
	t.Parallel()
	s := smallShard(t, 5)
	first := revision(t, s.entry(1000, put(1, 1, "k", "v", "sdk~group~first"))[0])
	for i := range uint64(5) {
		s.flood(1000+i*1000, 1, 1, fmt.Sprint("sdk~group~", i, "-"), 20)
	}
	require.Equal(t, first, revision(t, s.entry(6000, put(1, 1, "k", "v", "sdk~group~first"))[0]))
}

func TestEvictedRequestIDsMoveWithTheirNamespace(t *testing.T) {
	t.Parallel()
	from, to := smallShard(t, 10), smallShard(t, 4)
	m := &mover{t: t, from: from, to: to, epoch: 1, bytesMax: 200, now: 1000, ahead: map[*shard]uint64{to: 90 * minuteMS}}
	revisions := map[string]uint64{}
	write := func(stage string) {
		for i := range 20 {
			id := fmt.Sprint(stage, i)
			revisions[id] = revision(t, m.do(from, put(moving, 1, "k", "v", id)))
		}
	}
	require.NoError(t, m.do(from, put(moving, 1, "k", "v", "sdk~group~1")).Err)
	m.now += 6000
	write("before")
	m.begin()
	for m.copy() {
	}
	write("during")
	m.step(from, 2, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_LEAVE})
	m.copy()
	from.flood(m.now, 1, 1, "neighbor-", 8) // evicts responses that are not exported yet
	for m.copy() {
	}
	m.epoch++
	m.settle(to)
	to.load()

	m.now += 9 * minuteMS
	for range 2 {
		m.expire(to)
		for id, want := range revisions {
			require.Equal(t, want, revision(t, m.do(to, put(moving, 2, "k", "v", id))), id)
		}
		require.ErrorIs(t, m.do(to, put(moving, 2, "k", "v", "sdk~group~1")).Err, machine.ErrForgotten)
		m.now += minuteMS - 5000
	}
	for range 3 {
		m.now += 10 * minuteMS
		m.expire(to)
	}
	require.Zero(t, to.evictedRows(moving))
	require.Zero(t, timerRows(t, to))
}

// Two replicas apply random writes and retries, and one of them restarts at random. Within ten minutes, no retry is applied again,
// and only a generated ID is ever rejected.
func TestRetriesAreNeverAppliedTwice(t *testing.T) {
	t.Parallel()
	st, err := store.Open(storetest.NewDisk().Config())
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, st.Close()) })
	type write struct {
		ns        uint64
		id        string
		generated bool
	}
	type applied struct{ atMS, revision uint64 }

	shards := uint64(0)
	rapid.Check(t, func(r *rapid.T) {
		shards += 2
		most := rapid.IntRange(1, 12).Draw(r, "responses in memory")
		straight := &shard{t: t, rows: st.Shard(shards), answersMax: most}
		restarting := &shard{t: t, rows: st.Shard(shards + 1), answersMax: most}
		for _, s := range []*shard{straight, restarting} {
			s.load()
			s.entry(1, raise(machine.Level))
		}
		now, seen := uint64(1), map[write]applied{}
		for range rapid.IntRange(1, 25).Draw(r, "entries") {
			now += rapid.SampledFrom([]uint64{0, 1000, 6000, 6000, 200_000, 599_000}).Draw(r, "later")
			var writes []write
			var commands []*internalv1.Command
			for range rapid.IntRange(1, 12).Draw(r, "writes") {
				one := write{ns: rapid.Uint64Range(1, 3).Draw(r, "namespace"), id: fmt.Sprint(rapid.IntRange(0, 15).Draw(r, "number"))}
				if group := rapid.IntRange(0, 3).Draw(r, "group"); group > 0 {
					one.id, one.generated = fmt.Sprint("sdk~", group, "~", one.id), true
				}
				writes, commands = append(writes, one), append(commands, compared(put(one.ns, 1, "k", "v", one.id)))
			}
			if rapid.Bool().Draw(r, "restart") {
				restarting.load()
			}
			straight.fireTimers(now)
			restarting.fireTimers(now)
			restarting.entry(now, commands...)
			for i, result := range straight.entry(now, commands...) {
				if writes[i].generated && errors.Is(result.Err, machine.ErrForgotten) {
					continue
				}
				got := revision(t, result)
				if first, retry := seen[writes[i]]; retry && now <= first.atMS+10*minuteMS {
					require.Equal(r, first.revision, got)
				} else if got != first.revision {
					seen[writes[i]] = applied{now, got}
				}
			}
			require.Equal(r, straight.hash(), restarting.hash())
		}
	})
}
