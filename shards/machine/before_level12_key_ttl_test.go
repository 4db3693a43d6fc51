package machine_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/durationpb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
)

func newTTLShard(t *testing.T) *shard {
	t.Helper()
	s := newShard(t)
	s.entry(0, raise(11))
	return s
}

// putWithTTL returns a put with a TTL, for a namespace that is limited to two leases.
func putWithTTL(key string, seconds int64) *internalv1.Command {
	c := put(1, 1, key, "v", "")
	c.Level, c.LeasesMax, c.GetPut().Ttl = 11, 2, &durationpb.Duration{Seconds: seconds}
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

func TestPuttingAKeyAgainRestartsItsTTLAndKeepsItsLease(t *testing.T) {
	t.Parallel()
	for _, seconds := range []int64{1, 10, 20} {
		s := newTTLShard(t)
		s.entry(0, putWithTTL("a", 10))
		lease := s.leaseOfOnlyKey()
		s.load()
		s.entry(2000, putWithTTL("a", seconds))
		require.Equal(t, lease, s.leaseOfOnlyKey())
		s.requireExpiry(endMS(2000, uint64(seconds)))
	}
}

func TestTTLsCountTowardTheLeaseQuota(t *testing.T) {
	t.Parallel()
	s := newTTLShard(t)
	requireQuota(t, "leases_max", s.entry(0, txnOf(putWithTTL("a", 3), putWithTTL("b", 3), putWithTTL("c", 3)))[0])
	require.NoError(t, s.entry(0, txnOf(putWithTTL("a", 3), putWithTTL("b", 3)))[0].Err)
	requireQuota(t, "leases_max", s.entry(0, putWithTTL("c", 3))[0])
	for _, r := range s.entry(0, putWithTTL("a", 9), remove(1, "a"), putWithTTL("a", 3), put(1, 1, "b", "v", ""), putWithTTL("b", 3)) {
		require.NoError(t, r.Err)
	}
	require.Equal(t, 2, s.machine.Leases())
}

func TestTTLDoesNotReuseAnExistingLeaseWithTheSameID(t *testing.T) {
	t.Parallel()
	s := newTTLShard(t)
	s.entry(0, putWithTTL("a", 3))
	id := s.leaseOfOnlyKey()

	s = newTTLShard(t)
	s.entry(0, grant(1, id, time.Hour), putOn(1, id, "b"), putWithTTL("a", 3))
	s.requireExpiry(endMS(0, 3))
	require.Equal(t, []int64{3600}, ttls(t, s.entry(4000, keepAlive(1, id))[0]))
}

func TestShorteningAKeysTTLDoesNotAffectOtherKeysOnItsLease(t *testing.T) {
	t.Parallel()
	s := newTTLShard(t)
	s.entry(0, putWithTTL("a", 60))
	s.entry(0, putOn(1, s.leaseOfOnlyKey(), "b"), putWithTTL("a", 1))
	s.requireExpiry(endMS(0, 1))
	s.requireExpiry(endMS(0, 60))
}

// A command of an older feature level can contain a TTL, because older gateways pass unknown fields on to the log. Older
// replicas ignore the TTL, so this version must ignore it too.
func TestTTLIsIgnoredInCommandsOfOlderFeatureLevels(t *testing.T) {
	t.Parallel()
	for _, seconds := range []int64{3, -1} {
		older := putWithTTL("a", seconds)
		older.Level, older.LeasesMax = 0, 0
		s := newShard(t)
		s.entry(0, raise(10), older, declaring(9, callOf(t, 1, &flotillav1.AddRequest{Key: []byte("b"), Ttl: older.GetPut().GetTtl()})))
		require.Equal(t, "revision 3: a@0 b@0", s.keys(1))
	}
}

func TestMalformedTTLIsIgnoredInCommandsOfOlderFeatureLevels(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"put", "txn", "add"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			command := func(ttl ...byte) *internalv1.Command {
				c, add := put(1, 1, "a", "v", "id"), &flotillav1.AddRequest{Key: []byte("a"), RequestId: "id"}
				c.GetPut().ProtoReflect().SetUnknown(protowire.AppendBytes(protowire.AppendTag(nil, 11, protowire.BytesType), ttl))
				add.ProtoReflect().SetUnknown(protowire.AppendBytes(protowire.AppendTag(nil, 7, protowire.BytesType), ttl))
				switch kind {
				case "add":
					c = declaring(9, callOf(t, 1, add))
				case "txn":
					c.GetPut().RequestId, add.RequestId = "", ""
					inTxn(c).GetTxn().RequestId = "id"
					c.GetTxn().Failure = []*flotillav1.TxnOperation{{Operation: &flotillav1.TxnOperation_Add{Add: add}}}
				}
				return compared(c)
			}
			s := newShard(t)
			for _, r := range s.entry(0, raise(10), command(0xff), command(0xff)) {
				require.NoError(t, r.Err)
			}
			require.ErrorAs(t, s.entry(0, command(0xfe))[0].Err, new(*machine.RequestIDReusedError))
			require.Equal(t, "revision 2: a@0", s.keys(1))

			current := command(0xff)
			current.Level = 11
			_, err := newShard(t).try(encodeEntry(t, 0, current))
			require.ErrorIs(t, err, machine.ErrBadEntry)
		})
	}
}

func TestRecreatedKeyReusesItsLease(t *testing.T) {
	t.Parallel()
	s := newTTLShard(t)
	for _, seconds := range []int64{10, 20, 5} {
		s.entry(0, putWithTTL("a", seconds))
		require.Equal(t, int64(5772790314828219904), s.leaseOfOnlyKey(), "the ID is stored, so its derivation cannot change")
		s.entry(0, remove(1, "a"))
		require.Equal(t, 1, s.machine.Leases())
	}
	s.load()
	add := callOf(t, 1, &flotillav1.AddRequest{Key: []byte("a"), Ttl: durationpb.New(5 * time.Second)})
	add.Level, add.LeasesMax = 11, 1
	require.NoError(t, s.entry(4000, add)[0].Err)
	s.requireExpiry(endMS(4000, 5))
	require.Zero(t, s.machine.Leases())
}

func TestOlderAndNewerClientsShareAKeyWithATTL(t *testing.T) {
	t.Parallel()
	legacy := machine.LegacyTTLLease([]byte("a"), durationpb.New(3*time.Second))
	s := newTTLShard(t)
	for _, r := range s.entry(0, grant(1, legacy, 3*time.Second), putOn(1, legacy, "a"), putWithTTL("a", 3), putOn(1, legacy, "a")) {
		require.NoError(t, r.Err)
	}
	require.Equal(t, 2, s.machine.Leases())
	s.entry(0, putWithTTL("a", 3))
	// An older client emulates a TTL with a lease, which it renews before each put. That renewal must not extend the TTL that the
	// newer client has set.
	s.entry(2000, keepAlive(1, legacy))
	s.requireExpiry(endMS(0, 3))
}

func TestRetryIsDeduplicatedEvenIfOneAttemptEmulatesTheTTLWithALease(t *testing.T) {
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

// A lease caches the result of its last permission check. That result must be discarded when a put with a TTL reuses the lease.
// Otherwise, this replica would disagree with a replica that has restarted and has no cache.
func TestPermissionsAreRecheckedWhenATTLLeaseIsReused(t *testing.T) {
	t.Parallel()
	s := newTTLShard(t)
	require.NoError(t, s.entry(1, putWithTTL("b", 60))[0].Err)
	lease := s.leaseOfOnlyKey()
	for _, result := range s.entry(1,
		put(1, 1, "b", "v", ""),            // leaves the lease empty
		writing(putOn(1, lease, "a"), "a"), // caches that all of the lease's keys have the prefix "a"
		put(1, 1, "a", "v", ""),            // leaves the lease empty again
		writing(putWithTTL("b", 60), "b"),
	) {
		require.NoError(t, result.Err)
	}
	requireLeaseDenied(t, s.entry(1, writing(revoke(1, lease), "a"))[0].Err)
}
