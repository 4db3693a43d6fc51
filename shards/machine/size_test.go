package machine_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

func (s *shard) raiseTo(level uint32) {
	s.accept(1, &internalv1.Command{Operation: &internalv1.Command_RaiseLevel{RaiseLevel: &internalv1.RaiseLevel{Level: level}}})
}

func (s *shard) firstRecord() *internalv1.NamespaceState {
	view := s.rows.NewView()
	defer func() { require.NoError(s.t, view.Close()) }()
	row, _, err := view.Row(machine.TableState, 1, nil)
	require.NoError(s.t, err)
	var rec internalv1.NamespaceState
	require.NoError(s.t, proto.Unmarshal(row, &rec))
	return &rec
}

// shorten compacts namespace 1 to a time, and finishes all counting and purging.
func (s *shard) shorten(atMS, beforeMS uint64) {
	s.accept(atMS, &internalv1.Command{Operation: &internalv1.Command_CompactAged{CompactAged: &internalv1.CompactAged{
		BeforeMs: beforeMS, Namespaces: []*internalv1.OwnedNamespace{{NamespaceId: 1, Tenant: uint64(machine.TenantKeyOf("acme"))}},
	}}})
	for s.machine.Backlog().Purges > 0 {
		s.accept(atMS, &internalv1.Command{Operation: &internalv1.Command_PurgeSlice{PurgeSlice: &internalv1.PurgeSlice{EventsMax: 128}}})
	}
}

// churn overwrites and deletes long keys.
func (s *shard) churn(atMS uint64) {
	for i := range 900 {
		key := fmt.Sprint(strings.Repeat("k", 500), i%7)
		s.accept(atMS, put(1, 1, key, strings.Repeat("v", i), ""))
		if i%3 == 0 {
			s.accept(atMS, &internalv1.Command{NamespaceId: 1, Epoch: 1, Operation: &internalv1.Command_Delete{
				Delete: &flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Key{Key: []byte(key)}},
			}})
		}
	}
}

func TestMigrationCountsTheSameHistoryAsWritesDo(t *testing.T) {
	t.Parallel()
	for name, idle := range map[string]bool{"idle": true, "written": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			counted, migrated := newShard(t), newShard(t)
			counted.raiseTo(machine.LevelTotals)
			migrated.raiseTo(machine.LevelTotals - 1)
			for _, s := range []*shard{counted, migrated} {
				s.churn(hourMS)
			}
			require.True(t, machine.SizeOf(1, migrated.firstRecord()).Uncounted)
			require.Zero(t, migrated.firstRecord().GetHistoryBytes(), "older replicas would store another row")
			for _, s := range []*shard{counted, migrated} {
				s.accept(hourMS, &internalv1.Command{Operation: &internalv1.Command_RaiseLevel{RaiseLevel: &internalv1.RaiseLevel{Level: machine.LevelTotals}}})
				if !idle {
					s.churn(hourMS)
				}
				s.shorten(hourMS, 0)
			}
			size := machine.SizeOf(1, migrated.firstRecord())
			require.Equal(t, machine.TenantKeyOf("acme"), size.Tenant)
			require.Greater(t, size.HistoryBytes, uint64(1_500_000))
			require.InDelta(t, counted.firstRecord().GetHistoryBytes(), size.HistoryBytes, 600)

			for _, s := range []*shard{counted, migrated} {
				s.shorten(hourMS, hourMS)
				require.Less(t, s.firstRecord().GetHistoryBytes(), uint64(600), "only the last event is left")
			}
		})
	}
}

func TestShorteningKeepsTheRevisionsSinceItsTime(t *testing.T) {
	t.Parallel()
	for _, retention := range []uint64{0, 86_400} {
		s := newShard(t)
		s.raiseTo(machine.LevelTotals)
		for minute := range uint64(30) {
			write := put(1, 1, "k", "v", "")
			write.HistorySeconds = retention
			s.accept(hourMS+minute*minuteMS, write) // minute n has revision n+2
		}
		s.shorten(hourMS+30*minuteMS, hourMS+20*minuteMS+1)
		require.EqualValues(t, 22, s.firstRecord().GetCompactRevision())
		require.EqualValues(t, hourMS+20*minuteMS+1, s.firstRecord().GetShortenedMs())
	}
}

func TestReachedTotalsRejectOnlyGrowth(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	s.raiseTo(machine.LevelTotals)
	s.accept(1, put(1, 1, "k", "value", "first"), grant(1, 7, time.Minute))
	full := func(c *internalv1.Command) machine.Result {
		c.NoGrowth, c.NoLeases = &internalv1.ReachedLimit{Limit: tenancy.LimitTotalStored}, &internalv1.ReachedLimit{Limit: tenancy.LimitTotalLeases}
		return s.entry(1, c)[0]
	}
	requireQuota(t, tenancy.LimitTotalStored, full(put(1, 1, "new", "", "")))
	requireQuota(t, tenancy.LimitTotalStored, full(put(1, 1, "k", "longer", "")))
	requireQuota(t, tenancy.LimitTotalLeases, full(grant(1, 8, time.Minute)))
	require.EqualValues(t, 2, revision(t, full(put(1, 1, "k", "value", "first"))), "a retry gets its response")
	require.EqualValues(t, 3, revision(t, full(put(1, 1, "k", "other", ""))))
	require.NoError(t, full(revoke(1, 7)).Err)
}

func TestReachedTotalLimitsTheBucketsOfTheRateLimiter(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	s.raiseTo(machine.LevelTotals)
	check := func(name int) machine.Result {
		c := checkBucket(t, fmt.Sprint(name), "")
		c.NoGrowth = &internalv1.ReachedLimit{Limit: tenancy.LimitTotalStored}
		return s.entry(1, c)[0]
	}
	for name := range 1000 {
		require.NoError(t, check(name).Err)
	}
	requireQuota(t, tenancy.LimitRateLimitBuckets, check(1000))
	require.NoError(t, check(0).Err)
}

func TestRenewingAKeyLeaseCountsTheKeyAsRewritten(t *testing.T) {
	t.Parallel()
	s, key := newShard(t), strings.Repeat("k", 4000)
	s.raiseTo(machine.LevelTotals)
	write := put(1, 1, key, "", "")
	write.GetPut().Ttl, write.Level, write.LeasesMax = durationpb.New(time.Minute), machine.LevelServing, 10
	s.accept(1, write)
	require.Equal(t, len(key), s.entry(1000, keepAlive(1, s.leaseOfKey(key)))[0].RewrittenBytes)
}

func TestExpiryOfALongKeyCountsEveryCopyOfTheKey(t *testing.T) {
	t.Parallel()
	s, key := newShard(t), strings.Repeat("k", 4000)
	s.raiseTo(machine.LevelTotals)
	s.accept(1, put(1, 1, "first", "", ""))
	write := put(1, 1, key, "", "")
	write.GetPut().Ttl, write.Level, write.LeasesMax = durationpb.New(time.Second), machine.LevelServing, 10
	require.Greater(t, s.entry(1, write)[0].WrittenBytes, 3*len(key))
	require.EqualValues(t, len(key), machine.SizeOf(1, s.firstRecord()).KeyBytes)

	s.expire(minuteMS, 10, 10)
	size := machine.SizeOf(1, s.firstRecord())
	require.Zero(t, size.KeyBytes)
	require.InDelta(t, 4*len(key), size.HistoryBytes, 300, "two versions and two events")
}
