package catalog_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/catalogtest"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

// TestRemoveNode checks that a node can be removed only if it is known, down, and not the last node.
func TestRemoveNode(t *testing.T) {
	t.Parallel()
	c, _ := newTimed(t)
	ctx := t.Context()
	add := func(id string, node *internalv1.NodeRecord) {
		records, err := c.Records(ctx)
		require.NoError(t, err)
		change := records.Change()
		change.PutNode(id, node)
		require.NoError(t, c.Commit(ctx, change))
	}
	require.ErrorIs(t, c.RemoveNode(ctx, "none"), cluster.ErrNodeNotFound)
	require.ErrorAs(t, c.RemoveNode(ctx, "one"), new(*tenancy.WrongStateError), "the only node cannot be removed, even if it is down")
	add("gateway", &internalv1.NodeRecord{Name: "two"})
	require.ErrorAs(t, c.RemoveNode(ctx, "one"), new(*tenancy.WrongStateError), "the only other node cannot host replicas")
	add("host", &internalv1.NodeRecord{Name: "three", Hosts: true})
	add("running", &internalv1.NodeRecord{Name: "four", BootId: "boot"})
	lease, err := c.GrantLiveLease(ctx, time.Hour)
	require.NoError(t, err)
	require.NoError(t, c.ShowLive(ctx, "running", "boot", lease))
	require.ErrorContains(t, c.RemoveNode(ctx, "four"), "stop it first")
	require.NoError(t, c.RemoveNode(ctx, "one"))
	require.ErrorIs(t, c.RemoveNode(ctx, catalogtest.NodeID), cluster.ErrNodeRemoved)
	require.ErrorIs(t, c.RemoveNode(ctx, "one"), cluster.ErrNodeNotFound, "its name is free")
	require.ErrorAs(t, c.RemoveNode(ctx, "three"), new(*tenancy.WrongStateError))
	entries, _, err := c.ListAudit(ctx, audit.Filter{Limit: 100})
	require.NoError(t, err)
	require.Len(t, entries, 1)
	require.Equal(t, "one", entries[0].GetSubject())
}

func TestOnlyOneNodeHoldsTheRepairLockAtATime(t *testing.T) {
	t.Parallel()
	c, _ := newTimed(t)
	ctx, leases := t.Context(), make(map[string]int64)
	for _, id := range []string{"a", "b"} {
		records, err := c.Records(ctx)
		require.NoError(t, err)
		change := records.Change()
		change.PutNode(id, &internalv1.NodeRecord{Name: id, BootId: "boot"})
		require.NoError(t, c.Commit(ctx, change))
		require.Error(t, c.BeginRepair(ctx, id), "without a lease, the lock would never expire")
		leases[id], err = c.GrantLiveLease(ctx, time.Hour)
		require.NoError(t, err)
		require.NoError(t, c.ShowLive(ctx, id, "boot", leases[id]))
	}
	require.NoError(t, c.BeginRepair(ctx, "a"))
	require.NoError(t, c.BeginRepair(ctx, "a"))
	require.NoError(t, c.EndRepair(ctx, "b"))
	require.ErrorIs(t, c.BeginRepair(ctx, "b"), cluster.ErrRepairing)
	require.NoError(t, c.EndRepair(ctx, "a"))
	require.NoError(t, c.BeginRepair(ctx, "b"))
	require.NoError(t, c.EndLive(ctx, leases["b"]))
	require.NoError(t, c.BeginRepair(ctx, "a"))
}
