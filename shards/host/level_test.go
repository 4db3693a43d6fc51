package host_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/machine"
)

// accounts reports whether the shard tracks its storage usage. Tracking starts at a certain feature level.
func (n *node) accounts() (bool, error) {
	now := time.Now().Add(time.Hour).UnixMilli()
	response, err := n.host.Query(n.t.Context(), dataShard, 10, shards.Linearizable, &internalv1.StoredUsageRequest{
		StartHour: uint64(now/3_600_000 - 2), EndHour: uint64(now/3_600_000 + 1), NowMs: uint64(now),
	})
	stored, _ := response.(*internalv1.StoredUsageResponse)
	return len(stored.GetHours()) > 0, err
}

// A shard starts to track its storage usage only after a call of SetLevel says that all nodes support this feature.
func TestShardsAdoptTheClusterFeatureLevel(t *testing.T) {
	t.Parallel()
	n := newNode(t, host.Config{MaintenanceInterval: time.Millisecond})
	n.put(10, "a", "1")
	n.host.SetLevel(1)
	for range 50 { // enough writes for several rounds of maintenance
		n.put(10, "a", "2")
	}
	before, err := n.accounts()
	require.NoError(t, err)
	require.False(t, before)
	n.host.SetLevel(machine.Level)
	require.Eventually(t, func() bool {
		now, err := n.accounts()
		return err == nil && now
	}, waitMax, 5*time.Millisecond)
	n.stop()
	n.start()
	after, err := n.accounts()
	require.NoError(t, err)
	require.True(t, after)
}

// A new shard is raised to the cluster's feature level without waiting for the next round of maintenance.
func TestNewShardsAdoptTheFeatureLevelImmediately(t *testing.T) {
	t.Parallel()
	n := newNode(t, host.Config{MaintenanceInterval: time.Hour})
	n.host.SetLevel(machine.Level)
	n.put(10, "a", "1")
	require.Eventually(t, func() bool {
		now, err := n.accounts()
		return err == nil && now
	}, waitMax, 5*time.Millisecond)
}
