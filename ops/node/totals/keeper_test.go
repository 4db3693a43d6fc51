package totals

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/raft/replica"
	"github.com/flotillakv/flotilla/tenancy"
)

const mib = 1 << 20

// testNode leads shard 2, on which the tenants "big" and "small" are on the standard plan.
type testNode struct {
	*Keeper
	big, small replica.TenantSize
	disk       Disk
	other      *internalv1.LoadResponse

	restraints host.Restraints
	kept       []time.Duration
	asked      int
	short      bool
}

func newTestNode(t *testing.T) *testNode {
	t.Helper()
	limits, err := tenancy.PlanLimits(tenancy.PlanStandard)
	require.NoError(t, err)
	n := &testNode{
		big:   replica.TenantSize{Tenant: machine.TenantKeyOf("big"), Namespace: 10, StoredBytes: mib},
		small: replica.TenantSize{Tenant: machine.TenantKeyOf("small"), Namespace: 11, StoredBytes: mib},
		disk:  Disk{FreeBytes: 100_000 * mib, ReserveBytes: 512 * mib},
	}
	n.Keeper = New(Config{
		Host: n, Disk: func() (Disk, error) { return n.disk, nil }, Now: time.Now, Log: slog.New(slog.DiscardHandler),
		Others: func(context.Context, bool) map[string]*internalv1.LoadResponse {
			n.asked++
			return map[string]*internalv1.LoadResponse{"other": n.other}
		},
		Terms: func(context.Context, []tenancy.NamespaceID) []namespaces.Terms {
			n.asked++
			return []namespaces.Terms{{Tenant: &tenants.Tenant{ID: "big", Limits: limits}}, {Tenant: &tenants.Tenant{ID: "small", Limits: limits}}}
		},
	})
	return n
}

func (n *testNode) Sizes() []host.ShardSizes {
	return []host.ShardSizes{{Shard: 2, Leads: true, Tenants: []replica.TenantSize{n.big, n.small}}}
}

func (n *testNode) SizesVersion() string { return fmt.Sprint(n.big, n.small) }

func (n *testNode) SetRestraints(all host.Restraints) { n.restraints = all }

func (n *testNode) SetDiskShort(short bool) { n.short = short }

func (n *testNode) ShortenHistory(_ context.Context, _ shards.ShardID, _ machine.TenantKey, keep time.Duration) int {
	n.kept = append(n.kept, keep)
	return 1
}

// decide runs a round, and returns the restraint of the big tenant.
func (n *testNode) decide(t *testing.T) host.Restraint {
	t.Helper()
	n.round(t.Context())
	require.NotContains(t, n.restraints, tenancy.TenantID("small"))
	return n.restraints["big"][2]
}

func TestIdleTenantsCauseNoLookups(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	require.Zero(t, n.decide(t))
	require.Zero(t, n.asked)
	report := n.Report()
	n.round(t.Context())
	require.Same(t, report, n.Report(), "the round is skipped")
}

func TestTotalsIncludeOtherShardsOnce(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	n.big.Changes, n.big.Leases = 1, 300_000
	n.other = &internalv1.LoadResponse{Tenants: []*internalv1.TenantSize{{Shard: 2, Tenant: uint64(n.big.Tenant), Leases: 300_000, StoredBytes: 8 << 30}}}
	require.Zero(t, n.decide(t), "a former leader reports the same shard")
	n.other.GetTenants()[0].Shard = 3
	r := n.decide(t)
	require.Equal(t, tenancy.LimitTotalLeases, r.NoLeases.GetLimit())
	require.Equal(t, tenancy.LimitTotalStored, r.NoGrowth.GetLimit())
	require.True(t, n.Report().Full["big"])
}

func TestHistoryIsShortenedStepByStepBeforeWritesAreSlowed(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	n.big.Changes, n.big.HistoryBytes = 1, 4<<30
	for range 7 {
		require.Zero(t, n.decide(t))
	}
	require.Equal(t, 45*time.Minute, n.kept[0])
	require.Equal(t, 10*time.Minute, n.kept[6])
	r := n.decide(t)
	require.Nil(t, r.NoGrowth)
	require.EqualValues(t, 4<<30/600, r.BytesPerSecond)
	n.big.HistoryBytes--
	require.Zero(t, n.decide(t))
}

func TestHistoryThatCannotBePurgedSlowsItsTenant(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	n.big.Changes, n.big.HistoryBytes, n.big.Purging = 1, 8<<30, 1
	require.EqualValues(t, slowedBytesMin, n.decide(t).BytesPerSecond)
	require.Empty(t, n.kept)
}

func TestShortDiskRestrainsItsCauseInStages(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	n.big.HistoryBytes, n.small.StoredBytes = 700*mib, 100*mib
	n.disk.FreeBytes = 1200 * mib
	require.Zero(t, n.decide(t))
	require.Len(t, n.kept, 1)
	require.Len(t, n.Report().Named, 1)
	require.Equal(t, "big", n.Report().Named[0].GetName())
	require.True(t, n.short, "deleted data is reclaimed sooner")

	n.disk.FreeBytes = 850 * mib
	r := n.decide(t)
	require.Equal(t, tenancy.LimitDiskShare, r.NoGrowth.GetLimit())
	require.NotZero(t, r.BytesPerSecond)

	n.disk.FreeBytes = 700 * mib
	r = n.decide(t)
	require.NotNil(t, r.Slowed)
	require.Zero(t, r.BytesPerSecond)
}

func TestSpaceIsSetAsideForDeletingKeys(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	n.big.StoredBytes, n.disk.FreeBytes = 600*mib, 1400*mib
	require.Zero(t, n.decide(t))
	n.big.KeyBytes = 600 * mib
	require.Equal(t, tenancy.LimitDiskShare, n.decide(t).NoGrowth.GetLimit())
}

func TestTenantsOfSimilarSizeAreRestrainedTogether(t *testing.T) {
	t.Parallel()
	disk := Disk{FreeBytes: 800 * mib, ReserveBytes: 512 * mib}
	require.Len(t, disk.shortage(map[machine.TenantKey]uint64{1: 620 * mib, 2: 600 * mib}, 0).GetTenants(), 2)
	require.Equal(t, []uint64{1}, disk.shortage(map[machine.TenantKey]uint64{1: 1000 * mib, 2: 220 * mib}, 0).GetTenants())
}

func TestLeaderActsForTheDiskOfAFollower(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	n.big.HistoryBytes = 700 * mib
	n.other = &internalv1.LoadResponse{
		Shortage: &internalv1.DiskShortage{Tenants: []uint64{uint64(n.big.Tenant)}, StopsGrowth: true},
		Replicas: []*internalv1.ReplicaLoad{{Shard: 3}},
	}
	require.Zero(t, n.decide(t), "the node has no replica of this shard")
	require.Empty(t, n.kept)
	n.other.GetReplicas()[0].Shard = 2
	require.NotNil(t, n.decide(t).NoGrowth)
	require.Len(t, n.kept, 1)
	n.other.DiskReserveBytes = 1
	require.Zero(t, n.decide(t), "a full node does not stop the others")
}
