package machine_test

import (
	"fmt"
	"slices"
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
)

func newKeyLeaseShard(t *testing.T) *shard {
	t.Helper()
	s := newShard(t)
	s.entry(0, raise(machine.LevelServing))
	return s
}

// accept applies commands and requires them to succeed. It sets the namespace's quota to two leases in each command.
func (s *shard) accept(atMS uint64, commands ...*internalv1.Command) {
	s.t.Helper()
	for _, c := range commands {
		c.LeasesMax = 2
		require.NoError(s.t, s.entry(atMS, c)[0].Err)
	}
}

func (s *shard) readAt(atMS uint64, req, response proto.Message) {
	s.t.Helper()
	view := s.rows.NewView()
	defer func() { require.NoError(s.t, view.Close()) }()
	answer, err := machine.ReadCall(view, 1, atMS, nil, callOf(s.t, 1, req).GetCall())
	require.NoError(s.t, err)
	require.NoError(s.t, proto.Unmarshal(answer.GetAnswer(), response))
}

func (s *shard) getWithTTL(atMS uint64, key string) *flotillav1.GetWithTTLResponse {
	s.t.Helper()
	response := &flotillav1.GetWithTTLResponse{}
	s.readAt(atMS, &flotillav1.GetWithTTLRequest{Key: []byte(key)}, response)
	return response
}

func (s *shard) leaseOfKey(key string) int64 { return s.getWithTTL(0, key).GetKv().GetLease() }

func (s *shard) extendKey(key string, ttl time.Duration) *internalv1.Command {
	return callOf(s.t, 1, &flotillav1.ExtendTTLRequest{Key: []byte(key), Ttl: durationpb.New(ttl), RequestId: "never stored"})
}

// requireNoLeaseRows checks that the shard has no leases, and that namespace 1 has no rows in the lease tables.
func (s *shard) requireNoLeaseRows() {
	s.t.Helper()
	view := s.rows.NewView()
	defer func() { require.NoError(s.t, view.Close()) }()
	for _, table := range []machine.Table{machine.TableKeyLeases, machine.TableLeaseKeys, machine.TableLeaseHeld} {
		it := view.Rows(table, 1, nil, nil)
		found := it.Next()
		require.NoError(s.t, it.Close())
		require.False(s.t, found, "table %d", table)
	}
	require.Zero(s.t, s.machine.Leases())
}

func TestLeaseOfATTLKeyCountsTowardTheQuotaOnlyWhileItIsShared(t *testing.T) {
	t.Parallel()
	s := newKeyLeaseShard(t)
	s.accept(0, txnOf(putWithTTL("a", 3), putWithTTL("b", 3), putWithTTL("c", 3)))
	require.Zero(t, s.machine.Leases())
	s.accept(0, putOn(1, s.leaseOfKey("a"), "x"), lockOn(t, 1, s.leaseOfKey("b"), "lock", ""))
	for _, third := range []*internalv1.Command{putOn(1, s.leaseOfKey("c"), "y"), lockOn(t, 1, s.leaseOfKey("c"), "other", "")} {
		third.LeasesMax = 2
		requireQuota(t, "leases_max", s.entry(0, third)[0])
	}
	s.load()
	s.accept(0, putOn(1, s.leaseOfKey("c"), "c"), putWithTTL("d", 3), remove(1, "x"), putOn(1, s.leaseOfKey("c"), "y"))
	require.Equal(t, 2, s.machine.Leases())
	require.EqualValues(t, 5, s.expire(endMS(0, 3), 10, 10).GetKeys())
	s.requireNoLeaseRows()
	require.Zero(t, timerRows(t, s))
}

func TestRecreatedKeyIsNotAffectedByItsPreviousLease(t *testing.T) {
	t.Parallel()
	s := newKeyLeaseShard(t)
	s.accept(0, putWithTTL("a", 3))
	deleted := s.leaseOfKey("a")
	s.accept(0, remove(1, "a"), putWithTTL("a", 3), revoke(1, deleted))
	expired := s.leaseOfKey("a")
	s.requireExpiry(endMS(0, 3))
	s.load()
	s.accept(4000, putWithTTL("a", 3))
	require.Equal(t, []int64{0}, ttls(t, s.entry(5000, keepAlive(1, expired))[0]))
	require.ErrorIs(t, s.entry(5000, revoke(1, expired))[0].Err, mvcc.ErrLeaseNotFound)
	require.ErrorIs(t, s.entry(5000, grant(1, s.leaseOfKey("a"), time.Second))[0].Err, mvcc.ErrLeaseExists)
	s.requireExpiry(endMS(4000, 3))
}

func TestOldestLeasesOfDeletedTTLKeysAreEvicted(t *testing.T) {
	t.Parallel()
	s := newKeyLeaseShard(t)
	var ids []int64
	for range 4 {
		s.accept(0, putWithTTL("a", 60))
		ids = append(ids, s.leaseOfKey("a"))
		s.accept(0, remove(1, "a"))
	}
	s.expire(100, 10, 10)
	require.Equal(t, []int64{0, 0, 60, 60}, ttls(t, s.entry(100, keepAlive(1, ids...))[0]))
	s.expire(endMS(100, 60), 10, 10)
	s.requireNoLeaseRows()
}

func TestExtendingATTLWritesNoRevisionAndNeverShortensTheTTL(t *testing.T) {
	t.Parallel()
	s := newKeyLeaseShard(t)
	s.accept(0, putWithTTL("a", 3))
	before := s.keys(1)
	s.accept(2000, s.extendKey("a", time.Minute), s.extendKey("a", time.Second), s.extendKey("missing", time.Second))
	require.Equal(t, before, s.keys(1))
	require.Equal(t, 50*time.Second, s.getWithTTL(12_000, "a").GetRemainingTtl().AsDuration())
	s.requireExpiry(endMS(2000, 60))
}

func TestLockExpiryIsNotDelayedByABacklogOfExpiredKeys(t *testing.T) {
	t.Parallel()
	s := newKeyLeaseShard(t)
	var puts []*internalv1.Command
	for i := range 2000 {
		puts = append(puts, putWithTTL(fmt.Sprint(i), 1))
	}
	s.entry(0, puts...)
	s.accept(0, putWithTTL("holder", 2))
	s.accept(0, lockOn(t, 1, s.leaseOfKey("holder"), "lock", ""))
	first := s.expire(endMS(0, 2), 10, 10)
	require.EqualValues(t, 1, first.GetLeases())
	require.True(t, first.GetMore())
	for s.expire(endMS(0, 2), 10, 10).GetMore() {
		s.load()
	}
	s.requireNoLeaseRows()
}

func TestMessageWaitingForAKeyToExpireFollowsChangesToItsTTL(t *testing.T) {
	t.Parallel()
	permanent := func() *internalv1.Command { return put(1, 1, "a", "v", "") }
	for name, c := range map[string]struct {
		change  func(s *shard)
		arrives uint64
	}{
		"longer":      {func(s *shard) { s.accept(0, putWithTTL("a", 60)) }, endMS(0, 60)},
		"shorter":     {func(s *shard) { s.accept(0, putWithTTL("a", 1)) }, endMS(0, 1)},
		"extended":    {func(s *shard) { s.accept(0, s.extendKey("a", time.Minute)) }, endMS(0, 60)},
		"deleted":     {func(s *shard) { s.accept(0, remove(1, "a")) }, endMS(0, 10)},
		"other lease": {func(s *shard) { s.accept(0, grant(1, 7, time.Minute), putOn(1, 7, "a")) }, endMS(0, 60)},
		"removed and set again": {func(s *shard) {
			s.accept(0, permanent(), permanent())
			require.Nil(s.t, s.getWithTTL(0, "a").GetRemainingTtl())
			s.expire(20_000, 10, 10)
			s.accept(20_000, putWithTTL("a", 1))
		}, endMS(20_000, 1)},
	} {
		for _, withOtherKey := range []bool{false, true} {
			t.Run(fmt.Sprint(name, withOtherKey), func(t *testing.T) {
				t.Parallel()
				s := keyWithFollower(t)
				if withOtherKey {
					s.accept(0, putOn(1, s.leaseOfKey("a"), "b"))
				}
				c.change(s)
				s.load()
				require.False(t, s.hasMessageAt(c.arrives-1))
				require.True(t, s.hasMessageAt(c.arrives))
				require.Nil(t, s.getWithTTL(0, "a").GetKv())
				require.Equal(t, withOtherKey && c.arrives < endMS(0, 10), s.leaseOfKey("b") != 0)
				s.expire(endMS(0, 60), 10, 10)
				s.requireNoLeaseRows()
			})
		}
	}
}

func TestMessageWaitingForAKeyToExpireIsHeldUntilDeletionIfTheTTLIsRemoved(t *testing.T) {
	t.Parallel()
	s := keyWithFollower(t)
	s.accept(0, put(1, 1, "a", "v", ""))
	for _, c := range []*internalv1.Command{putOn(1, s.leaseOfKey("a"), "b"), lockOn(t, 1, s.leaseOfKey("a"), "lock", "")} {
		c.LeasesMax = 2
		require.ErrorIs(t, s.entry(0, c)[0].Err, mvcc.ErrLeaseNotFound)
	}
	require.False(t, s.hasMessageAt(100_000))
	s.accept(100_000, remove(1, "a"))
	require.True(t, s.hasMessageAt(100_000))
	s.requireNoLeaseRows()
}

func TestMessageWaitingForAKeyToExpireSeesATTLChangeInTheSameTransaction(t *testing.T) {
	t.Parallel()
	for position := range 2 {
		s := newKeyLeaseShard(t)
		s.accept(0, putWithTTL("a", 10))
		send := &flotillav1.SendMessagesRequest{Queue: "q", Messages: []*flotillav1.NewMessage{{AfterLease: s.leaseOfKey("a")}}}
		c := txnOf(put(1, 1, "a", "v", ""))
		c.Level = machine.LevelServing
		c.GetTxn().Success = slices.Insert(c.GetTxn().GetSuccess(), position,
			&flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_SendMessages{SendMessages: send}})
		s.accept(0, c)
		require.False(t, s.hasMessageAt(100_000))
		s.accept(100_000, remove(1, "a"))
		require.True(t, s.hasMessageAt(100_000))
		s.requireNoLeaseRows()
	}
}

// keyWithFollower returns a shard that has the key "a" with a TTL of 10 seconds, and a message that becomes available when that
// key expires.
func keyWithFollower(t *testing.T) *shard {
	t.Helper()
	s := newKeyLeaseShard(t)
	s.accept(0, putWithTTL("a", 10))
	s.accept(0, callOf(t, 1, &flotillav1.SendMessagesRequest{Queue: "q", Messages: []*flotillav1.NewMessage{{AfterLease: s.leaseOfKey("a")}}}))
	return s
}

func (s *shard) hasMessageAt(atMS uint64) bool {
	s.t.Helper()
	s.expire(atMS, 10, 10)
	var peeked flotillav1.PeekMessagesResponse
	s.readAt(atMS, &flotillav1.PeekMessagesRequest{Queue: "q"}, &peeked)
	return len(peeked.GetMessages()) > 0
}

func TestTTLsSetAtOlderFeatureLevelsKeepTheirDeadlines(t *testing.T) {
	t.Parallel()
	s := newTTLShard(t)
	s.accept(0, putWithTTL("untouched", 10), putWithTTL("extended", 10))
	for i, key := range []string{"emulated", "emulated and extended"} {
		ttl := time.Duration(20+i) * time.Second
		legacy := machine.LegacyTTLLease([]byte(key), durationpb.New(ttl))
		s.accept(0, grant(1, legacy, ttl), putOn(1, legacy, key))
	}
	lease := s.leaseOfKey("extended")
	s.accept(1000, raise(machine.LevelServing), s.extendKey("extended", 30*time.Second), s.extendKey("emulated and extended", 40*time.Second))
	require.Equal(t, lease, s.leaseOfKey("extended"))
	require.Equal(t, 3, s.machine.Leases())
	require.Equal(t, 9*time.Second, s.getWithTTL(1000, "untouched").GetRemainingTtl().AsDuration())
	s.load()
	for _, deadline := range []uint64{endMS(0, 10), endMS(0, 20), endMS(1000, 30), endMS(1000, 40)} {
		s.requireExpiry(deadline)
	}
	s.requireNoLeaseRows()
}

func TestKeyDoesNotExpireDuringTheGracePeriodAfterAnOutage(t *testing.T) {
	t.Parallel()
	s := newKeyLeaseShard(t)
	s.accept(0, putWithTTL("a", 3))
	s.accept(4000, &internalv1.Command{Operation: &internalv1.Command_ExpireLeases{ExpireLeases: &internalv1.ExpireLeases{
		LeasesMax: 10, KeysMax: 10, Grace: &internalv1.LeaseGrace{DeadlineAfterMs: 1000, RenewedBeforeMs: 2000},
	}}})
	require.NotZero(t, s.leaseOfKey("a"))
	require.EqualValues(t, 1, s.expire(5000, 10, 10).GetKeys())
}

func TestKeyExpiresEvenWhileItsNamespaceIsAsleep(t *testing.T) {
	t.Parallel()
	s := newKeyLeaseShard(t)
	sleep := step(1, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_SLEEP, Sleep: 1})
	sleep.NamespaceId = 1
	s.accept(0, putWithTTL("a", 3), grant(1, 7, time.Second), sleep)
	s.requireExpiry(endMS(0, 3))
	require.Zero(t, s.machine.Leases())
}

func TestKeepAliveIsRejectedIfTheKeysOfItsLeasesAreTooLargeInTotal(t *testing.T) {
	t.Parallel()
	s, key := newKeyLeaseShard(t), strings.Repeat("k", mvcc.HardLimits.KeyBytesMax)
	s.accept(0, putWithTTL(key, 3))
	ids := slices.Repeat([]int64{s.leaseOfKey(key)}, machine.KeepAliveIDsMax)
	require.ErrorAs(t, s.entry(2000, keepAlive(1, ids...))[0].Err, new(*mvcc.TooLargeError))
	s.requireExpiry(endMS(0, 3))
}
