package plan_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/plan"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

func TestUtilization(t *testing.T) {
	t.Parallel()
	for name, load := range map[string]plan.ShardLoad{
		"small writes":     {Writes: 35_000},
		"large writes":     {Writes: 70, WrittenBytes: 75e6},
		"expensive writes": {Writes: 1000, Applying: 0.5},
		"small reads":      {Reads: 70_000},
		"large reads":      {Reads: 100, ReadBytes: 200e6},
		"reads and writes": {Writes: 1000, Applying: 0.25, Reads: 35_000},
	} {
		require.InDelta(t, 0.5, load.Utilization(), 0.01, name)
	}
}

// In each case, shard 2 has one busy namespace and ten quiet namespaces, and shard 3 is the only other data shard. The busy
// namespace moves only if the move helps and is safe. Otherwise, the advice to the operator says what prevents the move.
func TestPlannerRebalancesAHotShardOrExplainsWhyItCannot(t *testing.T) {
	t.Parallel()
	// target returns the node that has a replica of shard 3 but none of shard 2, and would therefore gain load from the move.
	target := func(w *world) *plan.Node {
		return &w.view.Nodes[slices.IndexFunc(w.view.Nodes, func(n plan.Node) bool { return w.hosts(3, n.ID) && !w.hosts(2, n.ID) })]
	}
	busyNodes := func(w *world) {
		for _, n := range w.view.Nodes {
			n.Load.Processor = 0.95
		}
	}
	shard3 := func(change func(*plan.DataShard)) func(*world) {
		return func(w *world) {
			w.edit = func(t *plan.Tenancy) {
				s := t.Shards[3]
				change(&s)
				t.Shards[3] = s
			}
		}
	}
	const willMove = "t/1 will move to another shard"
	for name, tt := range map[string]struct {
		change func(*world)
		advice string
	}{
		"an unused shard":            {func(*world) {}, willMove},
		"far fewer neighbors":        {func(w *world) { w.addQuiet(3, 2) }, willMove},
		"a wrong clock":              {func(w *world) { w.spaces[0].movedAt = w.view.Now.AddDate(1, 0, 0) }, willMove},
		"as many neighbors":          {func(w *world) { w.addQuiet(3, 10) }, "t/1 causes most of it, and needs a shard with fewer neighbors: add a shard"},
		"one busy neighbor":          {func(w *world) { w.add(3, reads(0.2)) }, "add a shard"},
		"no shard and no CPU":        {func(w *world) { w.addQuiet(3, 10); busyNodes(w) }, "add nodes, and then add a shard"},
		"no neighbors":               {func(w *world) { w.spaces = w.spaces[:1] }, "t/1 has the shard to itself"},
		"a recent move":              {func(w *world) { w.spaces[0].movedAt = w.view.Now }, "less than an hour ago"},
		"a backup":                   {func(w *world) { w.spaces[0].occupied = true }, "t/1 is being backed up"},
		"compaction is the cause":    {func(w *world) { w.spaces[0].demand, w.background[2] = writes(0.0001), 0.8 }, "no single namespace"},
		"a dead node":                {func(w *world) { target(w).Alive = false }, "does not respond"},
		"a drained node":             {func(w *world) { target(w).Record.Drain = &internalv1.NodeDrain{} }, "is drained"},
		"a stopping node":            {func(w *world) { target(w).Record.State = internalv1.NodeState_NODE_STATE_DRAINING }, "is about to stop"},
		"a damaged store":            {func(w *world) { target(w).Load.Damaged = true }, "has a damaged store"},
		"a node without reports":     {func(w *world) { target(w).Load = nil }, "does not report its load"},
		"a disk that would fill":     {func(w *world) { target(w).Load.DiskBytes = 1 << 20 }, "short of disk space or memory: add nodes"},
		"a node without spare CPU":   {func(w *world) { target(w).Load.Processor = 0.95 }, "no CPU to spare: add nodes"},
		"a missing voter":            {func(w *world) { r := w.view.Shards[2].Record; r.Replicas = r.GetReplicas()[:2] }, "its replicas are changing"},
		"a halted replica":           {shard3(func(s *plan.DataShard) { s.Degraded = true }), "has halted"},
		"a shard that is leaving":    {func(w *world) { w.edit = func(t *plan.Tenancy) { delete(t.Shards, 3) } }, "add a shard"},
		"moves are blocked":          {func(w *world) { w.edit = func(t *plan.Tenancy) { t.Blocked = "it is paused" } }, "it is paused"},
		"the catalog is unreachable": {func(w *world) { w.edit = func(t *plan.Tenancy) { t.Namespace = noNamespace } }, "namespace ID 1 cannot be looked up"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, 4, 2)
			w.add(2, reads(0.8)) // use reads, because writes would make the namespace too large to move
			w.addQuiet(2, 10)
			tt.change(w)
			w.run(90 * time.Second)
			advice := plan.HotShards(w.view, plan.Policy{}, w.tenancy())
			require.Len(t, advice, 1)
			require.Contains(t, advice[0], "shard 2 is hot at ")
			require.Contains(t, advice[0], tt.advice)

			w.run(20 * time.Minute)
			if tt.advice == willMove {
				require.Len(t, w.moves, 1)
				require.EqualValues(t, 3, w.spaces[0].shard)
			} else {
				require.Empty(t, w.moves)
			}
		})
	}
}

func TestHotShardIsRebalancedInAClusterSmallerThanTheReplicationFactor(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{1, 2} {
		w := newWorld(t, 3, 2)
		for _, gone := range w.view.Nodes[nodes:] {
			for _, s := range w.view.Shards {
				s.Record.Replicas = slices.DeleteFunc(s.Record.GetReplicas(), func(r *internalv1.ReplicaRecord) bool { return r.GetNodeId() == gone.ID })
			}
		}
		w.view.Nodes = w.view.Nodes[:nodes]
		w.add(2, reads(0.8))
		w.addQuiet(2, 10)
		w.run(20 * time.Minute)
		require.Len(t, w.moves, 1)
	}
}

// In each case, shard 2 has two idle namespaces and one dominant namespace that is too large to move. Shard 3 is the only other data
// shard.
func TestOtherNamespacesMoveWhenTheHotNamespaceIsTooLargeToMove(t *testing.T) {
	t.Parallel()
	neighbors := func(change func(*world, *space)) func(*world) {
		return func(w *world) {
			change(w, w.spaces[1])
			change(w, w.spaces[2])
		}
	}
	shard := func(id uint64, s plan.DataShard) func(*world) {
		return func(w *world) { w.edit = func(t *plan.Tenancy) { t.Shards[id] = s } }
	}
	const (
		large    = "t/1 has more than 4 GiB with its history, "
		willMove = large + "so its neighbors will move"
		pinned   = large + "and a neighbor cannot move either: t/2 "
	)
	for name, tt := range map[string]struct {
		change func(*world)
		advice string
		moves  int
	}{
		"an unused shard":    {func(*world) {}, willMove, 2},
		"a crowded shard":    {func(w *world) { w.addQuiet(3, 50) }, willMove, 2},
		"a warm shard":       {func(w *world) { w.add(3, reads(0.39)) }, "no capacity to spare: add a shard", 0},
		"a halted replica":   {shard(3, plan.DataShard{Degraded: true}), "t/2 could move to shard 3, but it has no leader", 0},
		"the most neighbors": {shard(2, plan.DataShard{Namespaces: 1001}), willMove, 2},
		"too many neighbors": {shard(2, plan.DataShard{Namespaces: 1002}), large + "and more than 1000 neighbors: move it to a new shard", 0},
		"recent moves":       {neighbors(func(w *world, ns *space) { ns.movedAt = w.view.Now }), pinned + "was moved", 0},
		"much data":          {neighbors(func(_ *world, ns *space) { ns.bytes = 5 << 30 }), pinned + "has more than 4 GiB", 0},
		"long histories":     {neighbors(func(_ *world, ns *space) { ns.retained.revisions = 50e6 }), pinned + "has more than 4 GiB", 0},
		"large values":       {neighbors(func(_ *world, ns *space) { ns.bytes, ns.keys, ns.retained.revisions = 1<<20, 1, 10_000 }), pinned + "has more than 4 GiB", 0},
		"no listing":         {func(w *world) { w.edit = func(t *plan.Tenancy) { t.List = nil } }, large + "and the search", 0},
		"moves are blocked":  {func(w *world) { w.edit = func(t *plan.Tenancy) { t.Blocked = "it is paused" } }, "it is paused", 0},
		"two large writers":  {func(w *world) { w.add(2, largeWrites(0.5)) }, willMove, 2},
		"no dominant writer": {
			func(w *world) { w.add(2, largeWrites(0.8), largeWrites(0.7)) },
			"t/1, t/4, t/5 each have more than 4 GiB with their history: move one of them to a new shard", 0,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, 3, 2)
			w.add(2, largeWrites(0.9), writes(0), writes(0))
			tt.change(w)
			w.run(2 * time.Minute)
			require.Contains(t, plan.HotShards(w.view, plan.Policy{}, w.tenancy())[0], tt.advice)
			w.run(20 * time.Minute)
			require.Len(t, w.moves, tt.moves)
			require.EqualValues(t, 2, w.spaces[0].shard)
		})
	}
}

// Right after a busy namespace has moved, its old shard's load averages still include its traffic. The advice to the operator
// must not blame the quiet namespace that remains.
func TestHotShardIsAttributedToTheNamespaceThatJustLeftIt(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3, 2)
	w.add(2, writes(0.9))
	w.addQuiet(2, 1)
	for w.spaces[0].shard == 2 {
		require.Less(t, w.now, 10*time.Minute)
		w.run(worldTick)
	}
	require.Contains(t, plan.HotShards(w.view, plan.Policy{}, w.tenancy())[0], "t/1 has just left it")
}

func noNamespace(uint64) (plan.NamespaceInfo, bool) { return plan.NamespaceInfo{}, false }

// A few large writes after many small writes must not inflate the estimated size of the namespace's whole history.
func TestFewLargeWritesDoNotInflateTheHistoryEstimate(t *testing.T) {
	t.Parallel()
	for shardBytes, advice := range map[uint64]string{100 << 20: "t/1 will move", 2 << 30: "t/1 has more than 4 GiB"} {
		w := newWorld(t, 3, 2)
		w.add(2, largeWrites(0.8))
		w.addQuiet(2, 10)
		w.spaces[0].retained.revisions, w.shardBytes = 100_000, shardBytes
		w.run(90 * time.Second)
		require.Contains(t, plan.HotShards(w.view, plan.Policy{}, w.tenancy())[0], advice)
	}
}
