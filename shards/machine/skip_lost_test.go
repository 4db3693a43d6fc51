package machine_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedures/lock"
	"github.com/flotillakv/flotilla/tenancy"
)

const lostFloor = 1e12

func skipLost(floor uint64, ids ...uint64) *internalv1.Command {
	return &internalv1.Command{Operation: &internalv1.Command_SkipLost{SkipLost: &internalv1.SkipLost{Floor: floor, NamespaceIds: ids, Last: true}}}
}

func TestSkipLostInvalidatesTokensInEveryStateOfANamespace(t *testing.T) {
	t.Parallel()
	step := func(epoch uint64, req *internalv1.MoveNamespace) *internalv1.Command {
		return &internalv1.Command{NamespaceId: moving, Epoch: epoch, Operation: &internalv1.Command_MoveNamespace{MoveNamespace: req}}
	}
	for name, test := range map[string]struct {
		before func(*shard)
		after  []*internalv1.Command
	}{
		"served": {before: func(*shard) {}},
		"asleep": {before: func(s *shard) {
			s.entry(1000, step(1, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_SLEEP, Sleep: 1}))
		}},
		"quarantined": {
			before: func(s *shard) { s.quarantine(1000, "Put", put(moving, 1, "poison", "", "")) },
			after:  []*internalv1.Command{releaseCommand()},
		},
		"leaving": {
			before: func(s *shard) {
				s.entry(1000, step(1, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_FOLLOW}), step(2, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_LEAVE}))
			},
			after: []*internalv1.Command{
				step(3, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_STAY}),
				step(4, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_SETTLE, RowsMax: 100}),
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := levelled(t)
			do := func(atMS uint64, c *internalv1.Command) machine.Result {
				c.Epoch = 4
				return s.entry(atMS, c)[0]
			}
			old := tokenOf(t, s.entry(1000, grant(moving, 5, 10*time.Second), lockOn(t, moving, 5, "m", ""))[1])
			test.before(s)
			require.NoError(t, s.entry(1000, skipLost(lostFloor, moving))[0].Err)
			s.load()
			s.entry(1000, test.after...)

			require.ErrorIs(t, do(1000, fenced(put(moving, 0, "k", "", ""), "m", old)).Err, mvcc.ErrFencingTokenStale)
			require.NoError(t, do(1000, grant(moving, 6, time.Hour)).Err)
			s.expire(10_000, 10, 10)
			require.ErrorIs(t, do(10_000, lockOn(t, moving, 6, "m", "")).Err, lock.ErrHeld, "a holder that the shard has forgotten may still be running")
			s.expire(12_000, 10, 10)
			token := tokenOf(t, do(12_000, lockOn(t, moving, 6, "m", "")))
			require.Greater(t, token, uint64(lostFloor))

			s.entry(12_000, skipLost(lostFloor, moving))
			require.NoError(t, do(12_000, fenced(put(moving, 0, "k", "", ""), "m", token)).Err, "after a late repetition")
		})
	}
}

// The holder of an etcd lock may have unlocked in a lost write. Its session would keep the lock forever, and a second Lock call would
// return at once while the real holder is still running.
func TestSkipLostEndsEtcdLocks(t *testing.T) {
	t.Parallel()
	s := levelled(t)
	s.entry(1000, grant(1, 0xa1, 10*time.Second), putOn(1, 0xa1, "mutex/a1"), putOn(1, 0xa1, "other/a1"), grant(1, 7, time.Hour), putOn(1, 7, "service"))
	sleep := &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_SLEEP, Sleep: 1}
	require.NoError(t, s.entry(1000, &internalv1.Command{NamespaceId: 1, Epoch: 1, Operation: &internalv1.Command_MoveNamespace{MoveNamespace: sleep}})[0].Err)
	require.NoError(t, s.entry(5000, skipLost(lostFloor, 1))[0].Err)
	s.load()

	require.ErrorIs(t, s.entry(5000, putOn(1, 0xa1, "mutex/a1"))[0].Err, mvcc.ErrLeaseNotFound, "the session has ended")
	s.expire(14_000, 10, 10)
	require.Regexp(t, `: mutex/a1-reserved@\d+ other/a1-reserved@\d+ service@7$`, s.keys(1), "the locks stay taken for one TTL")
	s.expire(17_000, 10, 10)
	require.Regexp(t, `: service@7$`, s.keys(1))
}

// A recovery can be resumed with a higher floor, at any feature level. A namespace may have lost all its rows.
func TestSkipLostCanBeRepeatedAndKeepsTheHistory(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	s.entry(1000, skipLost(lostFloor, 10))
	s.entry(1000, skipLost(2*lostFloor, 10))
	require.Equal(t, mvcc.State{Revision: 2 * lostFloor, RestoredRevision: 2 * lostFloor, BackupRevision: 1}, s.state(10))
}

// A cluster whose upgrade is held can be recovered, and must still work with the previous version afterwards.
func TestSkipLostAtLevel12InvalidatesTokensAndStoresNoNewField(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	s.entry(1000, &internalv1.Command{Operation: &internalv1.Command_RaiseLevel{RaiseLevel: &internalv1.RaiseLevel{Level: machine.LevelServing}}})
	old := tokenOf(t, s.entry(1000, grant(10, 5, time.Hour), lockOn(t, 10, 5, "m", ""))[1])
	s.quarantine(1000, "Put", put(moving, 1, "poison", "", ""))
	s.entry(1000, skipLost(lostFloor, 10, moving))
	require.ErrorIs(t, s.entry(1000, fenced(put(10, 1, "k", "", ""), "m", old))[0].Err, mvcc.ErrFencingTokenStale)

	require.Zero(t, s.machine.LostUpTo())
	view := s.rows.NewView()
	defer func() { require.NoError(t, view.Close()) }()
	for _, id := range []tenancy.NamespaceID{10, moving} {
		row, _, err := view.Row(machine.TableState, id, nil)
		var state internalv1.NamespaceState
		require.NoError(t, errors.Join(err, proto.Unmarshal(row, &state)))
		require.Empty(t, state.GetInvalidationCursor())
	}
}

// After a restore, key lease IDs are ahead of the clock, so the time alone does not keep them apart from those of lost writes.
func TestSkipLostDoesNotReissueTheLeaseOfAKeyWithATTL(t *testing.T) {
	t.Parallel()
	var issued int64
	for _, floor := range []uint64{0, lostFloor, 2 * lostFloor} { // the lost write, and two starts from the same copy
		s := levelled(t)
		s.accept(1000, putWithTTL("earlier", 60), skipLost(floor, 1), putWithTTL("owner", 60))
		require.Greater(t, s.leaseOfKey("owner"), issued)
		issued = s.leaseOfKey("owner")
	}
}
