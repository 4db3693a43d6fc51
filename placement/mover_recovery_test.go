package placement

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protodelim"

	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/shardstest"
	"github.com/flotillakv/flotilla/tenancy"
)

// partlyMove simulates an interrupted move. The catalog, the source shard and the target shard each have three steps, and the
// arguments say how many of them each has applied.
func (b *leaseBench) partlyMove(inCatalog, onSource, onTarget int) {
	ctx, from := b.t.Context(), b.route()
	left, to := from, namespaces.Route{Namespace: from.Namespace, Shard: 5 - from.Shard, Epoch: from.Epoch + 1}
	left.Epoch++
	exported, err := b.host.Query(ctx, from.Shard, 0, shards.Linearizable, &internalv1.ExportSmall{NamespaceIds: []uint64{uint64(from.Namespace)}, Epochs: []uint64{from.Epoch}})
	require.NoError(b.t, err)
	response, _ := exported.(*internalv1.ExportSmallResponse)
	small := response.GetNamespaces()[0]
	small.State.Move = &internalv1.NamespaceMove{Stage: internalv1.NamespaceMoveStage_NAMESPACE_MOVE_STAGE_LEFT}
	var rows []*internalv1.MovedRow
	for encoded := bytes.NewReader(small.GetRows()); encoded.Len() > 0; {
		rows = append(rows, &internalv1.MovedRow{})
		require.NoError(b.t, protodelim.UnmarshalFrom(encoded, rows[len(rows)-1]))
	}

	step := func(at namespaces.Route, req *internalv1.MoveNamespace) func() error {
		return func() error {
			_, err := b.TakeMoveStep(ctx, at, req)
			return err
		}
	}
	move := &namespaces.Move{Namespace: from.Namespace, Record: &internalv1.NamespaceMoveRecord{
		Tenant: "acme", Namespace: "live", FromShardId: uint64(from.Shard), ToShardId: uint64(to.Shard), Epoch: from.Epoch,
	}}
	for _, do := range slices.Concat([]func() error{
		func() error { return b.BeginMove(ctx, "acme", "live", to.Shard, "") },
		func() error {
			finish, err := b.PrepareMove(ctx, move)
			require.NoError(b.t, err)
			return finish(ctx)
		},
		func() error { return b.EndMove(ctx, move, "") },
	}[:inCatalog], []func() error{
		step(from, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_FOLLOW}),
		step(left, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_LEAVE}),
		func() error {
			_, err := b.DropMoved(ctx, left, sliceRows)
			return err
		},
	}[:onSource], []func() error{
		step(to, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_RECEIVE}),
		step(to, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_ARRIVE, Rows: rows, State: small.GetState()}),
		step(to, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_SETTLE}),
	}[:onTarget]) {
		require.NoError(b.t, do())
	}
}

// After a disaster recovery, the catalog, the source shard and the target shard may each be at a different step of a namespace move. For
// every combination, the recovery must either keep the namespace's data or report the namespace as lost.
func TestRecoveryKeepsOrReportsAPartlyMovedNamespace(t *testing.T) {
	t.Parallel()
	ctx, host := t.Context(), shardstest.Start(t, prometheus.NewRegistry(), 2, 3)
	shardstest.RaiseLevel(t, host, 2, 3)
	b := &leaseBench{moverBench: newMoverBenchOn(t, host)}
	copies := func(id tenancy.NamespaceID) namespaces.Copies {
		held := namespaces.Copies{}
		for _, shard := range []shards.ShardID{2, 3} {
			view := host.Store().Shard(uint64(shard)).NewView()
			has, err := machine.NamespaceCopyOf(view, id)
			require.NoError(t, errors.Join(err, view.Close()))
			held[shard] = map[tenancy.NamespaceID]machine.NamespaceCopy{id: has}
		}
		return held
	}
	b.write("in the backup")
	saved := b.save("live")
	for n := range 4 * 4 * 4 {
		inCatalog, onSource, onTarget := n/16, n/4%4, n%4
		steps := fmt.Sprintf("catalog %d, source %d, target %d", inCatalog, onSource, onTarget)
		b.remake("live")
		id := b.route().Namespace
		missed, err := b.RepairRoutes(ctx, copies(id), nil, true)
		require.NoError(t, err)
		require.Empty(t, missed, "an unused namespace is not lost")
		b.write("key")
		b.partlyMove(inCatalog, onSource, onTarget)

		before := b.route()
		planned, err := b.RepairRoutes(ctx, copies(id), nil, true)
		require.NoError(t, err)
		if len(planned) > 0 && planned[0].Lost {
			missed, err = b.RepairRoutes(ctx, copies(id), []shards.ShardID{2, 3}, false)
			require.NoError(t, err)
			require.True(t, missed[0].Uncertain, "the rest of the move may be in another node's log")
		}
		require.Equal(t, before, b.route(), steps)
		missed, err = b.RepairRoutes(ctx, copies(id), nil, false)
		require.NoError(t, err)
		require.Equal(t, planned, missed, steps)
		_, err = b.RepairRoutes(ctx, copies(id), nil, false) // repeat the repair, as a resumed recovery would
		require.NoError(t, err)

		if b.forget(); onSource == 3 && onTarget < 2 {
			require.Equal(t, []namespaces.MissedMove{{Namespace: "acme/live", Lost: true}}, missed, steps)
			_, err := b.Route(ctx, "acme", "live")
			require.ErrorContains(t, err, "was lost", steps)
			_, err = b.BeginBackup(ctx, "acme", "live", "")
			require.ErrorContains(t, err, "was lost", steps)
			require.NoError(t, b.load(saved, "live"), steps)
		} else if now := b.route(); now.Shard != before.Shard {
			require.Equal(t, []namespaces.MissedMove{{Namespace: "acme/live", Shard: now.Shard}}, missed, steps)
		}
		b.finish(b.Catalog)
		at := b.route()
		held := copies(at.Namespace)
		require.Equal(t, machine.NamespaceCopy{Epoch: at.Epoch}, held[at.Shard][at.Namespace], steps)
		other := held[5-at.Shard][at.Namespace]
		require.True(t, other.Epoch == 0 || other.Dropped, steps)
		b.write("later")
		require.EqualValues(t, 2, b.count(), steps)
	}
}

// A catalog that was restored in a disaster recovery may have missed several moves of a namespace, so several shards can hold leftover
// copies. The catalog knows about only one of those shards, from its record of a move or a purge. The SurplusCopies method must find the
// others.
func TestRecoveryFindsAllLeftoverCopiesOfAMovedNamespace(t *testing.T) {
	t.Parallel()
	for _, lost := range []bool{false, true} {
		ctx, b := t.Context(), newLeaseBench(t, machine.Level)
		at := b.route()
		held := namespaces.Copies{at.Shard: {at.Namespace: {Epoch: 9, Dropped: lost}}}
		for _, shard := range []shards.ShardID{4, 5, 6} {
			held[shard] = map[tenancy.NamespaceID]machine.NamespaceCopy{at.Namespace: {Epoch: 2, Stage: internalv1.NamespaceMoveStage_NAMESPACE_MOVE_STAGE_COMING}}
		}
		_, err := b.RepairRoutes(ctx, held, nil, false)
		require.NoError(t, err)
		surplus, err := b.SurplusCopies(ctx, held)
		require.NoError(t, err)
		require.Len(t, surplus, 2, "the catalog's record already covers the copy on shard 6")
		require.Contains(t, surplus[4], at.Namespace)
		require.Contains(t, surplus[5], at.Namespace)
	}
}

// A rewind restores a copy of a namespace from a backup, and then switches the catalog to that copy. Here the catalog has switched, but
// the shard does not have the copy. Disaster recovery must therefore keep the original, although it is waiting to be purged.
func TestRecoveryKeepsTheOriginalNamespaceIfItsRestoredCopyIsMissing(t *testing.T) {
	t.Parallel()
	ctx, b, limits := t.Context(), newLeaseBench(t, machine.Level), tenancy.Limits{}.WithDefaults()
	b.write("in the backup")
	saved := b.save("live")
	b.write("after the backup")
	original := b.route()
	id, err := b.BeginReplacement(ctx, "acme", "live", limits, saved.state)
	require.NoError(t, err)
	for i, rows := range saved.parts {
		require.NoError(t, b.WriteRestore(ctx, id, uint64(i), rows))
	}
	_, err = b.CompleteRestore(ctx, id, saved.whole())
	require.NoError(t, err)
	_, err = b.Rewind(ctx, id, "acme", "live", limits, saved.state, &internalv1.NamespaceRewind{})
	require.NoError(t, err)

	held := namespaces.Copies{2: {}, 3: {}}
	held[original.Shard][original.Namespace] = machine.NamespaceCopy{Epoch: original.Epoch + 1, Stage: internalv1.NamespaceMoveStage_NAMESPACE_MOVE_STAGE_LEFT}
	for _, dryRun := range []bool{true, false} {
		missed, err := b.RepairRoutes(ctx, held, nil, dryRun)
		require.NoError(t, err)
		require.Len(t, missed, 1)
		require.False(t, missed[0].Lost)
		require.True(t, missed[0].RewindUndone)
	}
	b.reap(1)
	b.finish(b.Catalog)
	b.write("later")
	require.EqualValues(t, 3, b.count())
}

// A backup must not skip a namespace whose move to another cluster is unfinished. The other cluster may not have the namespace
// yet, so it would be in neither cluster's backups.
func TestBackupDoesNotSkipNamespaceMovingToAnotherCluster(t *testing.T) {
	t.Parallel()
	ctx, b := t.Context(), newMoverBench(t)
	departure, _, err := b.BeginDeparture(ctx, "acme", "live")
	require.NoError(t, err)
	require.NoError(t, b.PauseDeparture(ctx, "acme", "live", departure))
	require.NoError(t, b.CommitDeparture(ctx, "acme", "live", departure, &internalv1.NamespaceElsewhere{Address: "west", DepartureTicket: "1"}))
	_, namespaces, err := b.ExportTenant(ctx, "acme")
	require.NoError(t, err)
	require.Contains(t, namespaces, "live")
	_, err = b.BeginBackup(ctx, "acme", "live", "")
	require.ErrorContains(t, err, "is not finished")

	require.NoError(t, b.EndDeparture(ctx, "acme", "live", "1"))
	_, namespaces, err = b.ExportTenant(ctx, "acme")
	require.NoError(t, err)
	require.NotContains(t, namespaces, "live")
}
