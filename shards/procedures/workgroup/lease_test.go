package workgroup_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedures/workgroup"
	"github.com/flotillakv/flotilla/shards/work"
)

func TestEndingALeaseInvalidatesFencingTokensBeforeRebalancing(t *testing.T) {
	t.Parallel()
	g := newGroup(t, partitions(2))
	a, b := g.join(t, "a", 1), g.join(t, "b", 2)
	g.stop(t, a)
	g.join(t, "a", 1) // a replacement for worker "a" joins on the same lease
	valid := func(lock string, worker uint64) func() error {
		fence := &flotillav1.Fence{Lock: lock, Token: g.assigned(t, worker).GetPartitions()[0].GetToken()}
		return func() error { return g.CheckFence(t, fence) }
	}
	first, second := valid("g/0", a), valid("g/1", b)
	require.NoError(t, first())

	g.Overhead = work.EntryUnits
	g.EndLease(t, 1)
	require.Error(t, first())
	require.NoError(t, second())
	_, err := g.Do(t, &flotillav1.AwaitAssignmentRequest{Name: "g", Token: a})
	require.ErrorIs(t, err, workgroup.ErrNoWorker)
	_, err = g.Do(t, &flotillav1.ReportProgressRequest{Name: "g", Token: a})
	require.ErrorIs(t, err, workgroup.ErrNoWorker)

	g.Pass(t, 0)
	require.Len(t, g.assigned(t, b).GetPartitions(), 2)
	require.Len(t, g.Rows, 3, "the group and its partitions remain")
}
