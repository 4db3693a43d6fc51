package catalog_test

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/catalogtest"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/shardstest"
)

// TestHoldUpgradeFlagKeepsTheFeatureLevelOfAStandaloneNode simulates a standalone node that starts with --hold-upgrade.
func TestHoldUpgradeFlagKeepsTheFeatureLevelOfAStandaloneNode(t *testing.T) {
	t.Parallel()
	c := catalogtest.New(t, catalogtest.NewHost(shardstest.Start(t, prometheus.NewRegistry(), 2)), 2)
	catalogtest.SetLevel(t, c, 1)
	start := func(level uint32) (placed bool, record *internalv1.ClusterRecord) {
		placed, err := c.HoldUpgradeBelow(audit.WithAct(t.Context(), audit.Act{Actor: "node:one"}), level, "the flag")
		require.NoError(t, err)
		require.NoError(t, c.UpgradeAlone(t.Context(), catalogtest.NodeID, &internalv1.NodeRecord{Level: level}))
		records, err := c.Records(t.Context())
		require.NoError(t, err)
		require.Equal(t, level, cluster.SupportedLevel(records.Directory.GetNodes()[catalogtest.NodeID]))
		return placed, records.Directory.GetCluster()
	}
	placed, _ := start(1)
	require.False(t, placed, "there is no upgrade")
	for _, step := range []struct {
		level  uint32
		placed bool
	}{{2, true}, {2, false}, {1, false}, {2, false}} {
		placed, record := start(step.level)
		require.Equal(t, step.placed, placed)
		require.EqualValues(t, 1, record.GetLevel())
		require.Equal(t, "node:one", record.GetUpgradeHold().GetBy())
	}

	changed, err := c.FinalizeUpgrade(t.Context(), func(*cluster.Records) (uint32, error) { return 2, nil })
	require.NoError(t, err)
	require.True(t, changed)
	placed, record := start(2)
	require.False(t, placed, "a restart with --hold-upgrade after finalizing places no new hold")
	require.EqualValues(t, 2, record.GetLevel())
	placed, record = start(3)
	require.True(t, placed, "it holds the next upgrade too")
	require.EqualValues(t, 2, record.GetLevel())
}
