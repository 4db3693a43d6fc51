package machine_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

func newTTLShard(t *testing.T) *shard {
	t.Helper()
	s := newShard(t)
	s.entry(0, raise(machine.LevelKeyTTLs))
	return s
}

// putWithTTL is a put in a namespace that may have two leases.
func putWithTTL(key string, seconds int64) *internalv1.Command {
	c := put(1, 1, key, "v", "")
	c.Level, c.LeasesMax, c.GetPut().Ttl = machine.LevelKeyTTLs, 2, &durationpb.Duration{Seconds: seconds}
	return c
}

// txnOf combines puts into one transaction.
func txnOf(puts ...*internalv1.Command) *internalv1.Command {
	c := inTxn(puts[0])
	for _, next := range puts[1:] {
		c.GetTxn().Success = append(c.GetTxn().Success, inTxn(next).GetTxn().GetSuccess()...)
	}
	return c
}

// leaseOfOnlyKey returns the lease of the only key in namespace 1.
func (s *shard) leaseOfOnlyKey() int64 {
	s.t.Helper()
	_, text, _ := strings.Cut(s.keys(1), "@")
	id, err := strconv.ParseInt(text, 10, 64)
	require.NoError(s.t, err)
	return id
}

// requireExpiry checks that the next key expires exactly at atMS.
func (s *shard) requireExpiry(atMS uint64) {
	s.t.Helper()
	require.Zero(s.t, s.expire(atMS-1, 10, 10).GetKeys())
	require.EqualValues(s.t, 1, s.expire(atMS, 10, 10).GetKeys())
}

func TestRejectedWriteChangesNoTTL(t *testing.T) {
	t.Parallel()
	ifAbsent := putWithTTL("a", 3)
	ifAbsent.GetPut().Precondition = &flotillav1.Precondition{MustNotExist: true}
	for name, c := range map[string]*internalv1.Command{
		"precondition":    ifAbsent,
		"key quota":       within(1, 0, putWithTTL("b", 3)),
		"quota at commit": within(1, 0, txnOf(putWithTTL("a", 3), putWithTTL("b", 3))),
		"later operation": txnOf(putWithTTL("a", 3), putWithTTL("b", 3), putOn(1, 7, "c")),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newTTLShard(t)
			s.entry(0, putWithTTL("a", 3))
			require.Error(t, s.entry(2000, c)[0].Err)
			require.Equal(t, 1, s.machine.Leases())
			s.requireExpiry(endMS(0, 3))
		})
	}
}

func TestRewriteRestartsTheTTLOnTheSameLease(t *testing.T) {
	t.Parallel()
	for _, seconds := range []int64{1, 10, 20} {
		s := newTTLShard(t)
		s.entry(0, putWithTTL("a", 10))
		lease := s.leaseOfOnlyKey()
		s.load()
		s.entry(2000, putWithTTL("a", seconds))
		require.Equal(t, lease, s.leaseOfOnlyKey())
		s.requireExpiry(endMS(2000, uint64(seconds)))

		s.entry(30_000, putWithTTL("a", 10))
		require.ErrorIs(t, s.entry(30_000, revoke(1, lease))[0].Err, mvcc.ErrLeaseNotFound, "a recreated key has a new lease")
	}
}

func TestTTLsCountTowardTheLeaseQuota(t *testing.T) {
	t.Parallel()
	s := newTTLShard(t)
	requireQuota(t, "leases_max", s.entry(0, txnOf(putWithTTL("a", 3), putWithTTL("b", 3), putWithTTL("c", 3)))[0])
	require.NoError(t, s.entry(0, txnOf(putWithTTL("a", 3), putWithTTL("b", 3)))[0].Err)
	requireQuota(t, "leases_max", s.entry(0, putWithTTL("c", 3))[0])
	for _, r := range s.entry(0, putWithTTL("a", 9), remove(1, "a"), putWithTTL("c", 3), put(1, 1, "b", "v", ""), putWithTTL("d", 3)) {
		require.NoError(t, r.Err)
	}
	require.Equal(t, 2, s.machine.Leases())
}

func TestTTLDoesNotTakeOverAnotherLease(t *testing.T) {
	t.Parallel()
	s := newTTLShard(t)
	s.entry(0, putWithTTL("a", 3))
	id := s.leaseOfOnlyKey()

	s = newTTLShard(t)
	s.entry(0, grant(1, id, time.Hour), putWithTTL("a", 3))
	s.requireExpiry(endMS(0, 3))
	require.Equal(t, []int64{3600}, ttls(t, s.entry(4000, keepAlive(1, id))[0]))
}

func TestNewTTLDoesNotShortenOtherKeysOnTheLease(t *testing.T) {
	t.Parallel()
	s := newTTLShard(t)
	s.entry(0, putWithTTL("a", 60))
	s.entry(0, putOn(1, s.leaseOfOnlyKey(), "b"), putWithTTL("a", 1))
	s.requireExpiry(endMS(0, 1))
	s.requireExpiry(endMS(0, 60))
}

// Older gateways pass unknown fields on to the log, and older replicas ignore them.
func TestTTLIsIgnoredInCommandsOfOlderLevels(t *testing.T) {
	t.Parallel()
	for _, seconds := range []int64{3, -1} {
		older := putWithTTL("a", seconds)
		older.Level, older.LeasesMax = 0, 0
		s := newShard(t)
		s.entry(0, raise(10), older, callOf(t, 1, &flotillav1.AddRequest{Key: []byte("b"), Ttl: older.GetPut().GetTtl()}))
		require.Equal(t, "revision 3: a@0 b@0", s.keys(1))
	}
}

// The IDs of dedicated leases are stored, so their derivation cannot change.
func TestEmptyTTLLeaseIsRemovedFromItsLevelOn(t *testing.T) {
	t.Parallel()
	const dedicatedToA = 5772790314828169217
	for level, left := range map[uint32]int{10: 1, machine.LevelKeyTTLs: 0} {
		s := newShard(t)
		s.entry(0, raise(level), grant(1, dedicatedToA, time.Hour), putOn(1, dedicatedToA, "a"), remove(1, "a"))
		require.Equal(t, left, s.machine.Leases())
	}
}

func TestOlderAndNewerClientsShareAKeyWithATTL(t *testing.T) {
	t.Parallel()
	legacy := machine.LegacyTTLLease([]byte("a"), durationpb.New(3*time.Second))
	s := newTTLShard(t)
	for _, r := range s.entry(0, grant(1, legacy, 3*time.Second), putOn(1, legacy, "a"), putWithTTL("a", 3), putOn(1, legacy, "a")) {
		require.NoError(t, r.Err)
	}
	require.Equal(t, 1, s.machine.Leases())
	s.entry(0, putWithTTL("a", 3))
	s.entry(2000, keepAlive(1, legacy)) // as an older client does before its put is rejected
	s.requireExpiry(endMS(0, 3))
}

func TestRetryWithATTLMatchesInEitherForm(t *testing.T) {
	t.Parallel()
	legacy := machine.LegacyTTLLease([]byte("a"), durationpb.New(3*time.Second))
	for kind, withID := range map[string]func(*internalv1.Command) *internalv1.Command{
		"put": func(c *internalv1.Command) *internalv1.Command {
			c.GetPut().RequestId = "id"
			return compared(c)
		},
		"txn": func(c *internalv1.Command) *internalv1.Command {
			inTxn(c).GetTxn().RequestId = "id"
			return compared(c)
		},
	} {
		for first := range 2 {
			t.Run(fmt.Sprint(kind, first), func(t *testing.T) {
				t.Parallel()
				forms := []*internalv1.Command{withID(putWithTTL("a", 3)), withID(putOn(1, legacy, "a"))}
				s := newTTLShard(t)
				s.entry(0, grant(1, legacy, 3*time.Second), forms[first])
				for _, r := range s.entry(2000, forms...) {
					require.NoError(t, r.Err)
				}
				require.ErrorAs(t, s.entry(2000, withID(putWithTTL("a", 4)))[0].Err, new(*machine.RequestIDReusedError))
				require.Contains(t, s.keys(1), "revision 2:")
				s.requireExpiry(endMS(0, 3))
			})
		}
	}
}
