package plan_test

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/flotillakv/flotilla/placement/plan"
	"github.com/flotillakv/flotilla/placement/simulate"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

const (
	hotShard = 0.4
	// worldTick is the interval at which nodes measure their load. A move takes at least that long.
	worldTick = 5 * time.Second
	// historyTicks is the number of ticks for which a namespace keeps old revisions before they are compacted.
	historyTicks = int(time.Hour / worldTick)
	// copyRate is the assumed speed of a move in bytes per second: one part of 256 KiB about every 5 ms. A move copies the data,
	// the history, and everything that is written until it has caught up.
	copyRate = 50e6
)

// world simulates namespaces on the shards of a cluster. Like real nodes, it reports load as moving averages, and only for the busiest
// namespaces of each shard. Like a real cluster, it moves two namespaces at a time.
type world struct {
	t        require.TestingT
	view     plan.View
	now      time.Duration
	spaces   []*space
	reliever plan.Reliever
	// background maps a shard ID to the fraction of time that the shard spends applying commands that belong to no namespace.
	background map[uint64]float64
	// edit, if set, modifies the namespace information that is passed to the planner.
	edit func(*plan.Tenancy)
	// shardBytes is the size that every shard reports, or 0 if it is unknown.
	shardBytes uint64
	// aborts, if set, makes every move fail, so the namespace stays on its shard.
	aborts bool

	// listed holds, for each shard, the ID of the namespace at which the last listing stopped.
	listed map[uint64]uint64

	pending []*pendingMove
	moves   []time.Duration // when each move began
}

// space is a simulated namespace.
type space struct {
	id, shard uint64
	demand    demand
	bytes     uint64
	keys      uint64 // the number of keys; if 0, it is derived from bytes, at 256 bytes per key
	occupied  bool
	movedAt   time.Time
	// history holds the writes of each tick in the last hour, oldest first. The field named retained is their sum.
	history  []written
	retained written
	// averages holds the moving average of the namespace's traffic, indexed by shard ID. An average decays after the namespace
	// has left that shard.
	averages []plan.NamespaceLoad
}

type written struct{ revisions, bytes uint64 }

// write adds one tick of traffic to the history, and compacts the revisions that are older than an hour.
func (ns *space) write(rate plan.NamespaceLoad) {
	added := written{uint64(rate.Writes * worldTick.Seconds()), uint64(rate.WrittenBytes * worldTick.Seconds())}
	var expired written
	if ns.history = append(ns.history, added); len(ns.history) > historyTicks {
		expired, ns.history = ns.history[0], ns.history[1:]
	}
	ns.retained.revisions += added.revisions - expired.revisions
	ns.retained.bytes += added.bytes - expired.bytes
}

// fillHistory gives a namespace the history that one hour of its initial traffic would produce.
func (ns *space) fillHistory() {
	for range historyTicks {
		ns.write(ns.demand(0))
	}
}

type pendingMove struct {
	plan.Relief
	left float64 // the bytes that remain to be copied
}

// A demand returns a namespace's read and write rates at the given simulated time.
type demand func(at time.Duration) plan.NamespaceLoad

// writes, largeWrites, reads and largeReads each return steady traffic that uses the given fraction of a shard's capacity.
func writes(load float64) demand {
	return steady(plan.NamespaceLoad{Writes: 1, WrittenBytes: 300}, load)
}

func largeWrites(load float64) demand {
	return steady(plan.NamespaceLoad{Writes: 1, WrittenBytes: 4 << 10}, load)
}

func reads(load float64) demand { return steady(plan.NamespaceLoad{Reads: 1, ReadBytes: 300}, load) }

func largeReads(load float64) demand {
	return steady(plan.NamespaceLoad{Reads: 1, ReadBytes: 1e6}, load)
}

func steady(unit plan.NamespaceLoad, load float64) demand {
	rate := plus(plan.NamespaceLoad{}, load/utilization(unit), unit)
	return func(time.Duration) plan.NamespaceLoad { return rate }
}

// times multiplies the read and write rates by a factor that varies over time.
func (d demand) times(factor func(at time.Duration) float64) demand {
	return func(at time.Duration) plan.NamespaceLoad { return plus(plan.NamespaceLoad{}, factor(at), d(at)) }
}

// during returns a multiplier for traffic. It is 1 for the first part of each period, and 0 for the rest.
func during(part, period, offset time.Duration) func(time.Duration) float64 {
	return func(at time.Duration) float64 {
		if (at+offset)%period < part {
			return 1
		}
		return 0
	}
}

func plus(a plan.NamespaceLoad, factor float64, b plan.NamespaceLoad) plan.NamespaceLoad {
	a.Writes, a.WrittenBytes = a.Writes+factor*b.Writes, a.WrittenBytes+factor*b.WrittenBytes
	a.Reads, a.ReadBytes = a.Reads+factor*b.Reads, a.ReadBytes+factor*b.ReadBytes
	return a
}

func asShard(ns plan.NamespaceLoad) plan.ShardLoad {
	return plan.ShardLoad{Writes: ns.Writes, WrittenBytes: ns.WrittenBytes, Reads: ns.Reads, ReadBytes: ns.ReadBytes}
}

func utilization(ns plan.NamespaceLoad) float64 { return asShard(ns).Utilization() }

// newWorld returns a healthy cluster whose data shards have the IDs from 2 on.
func newWorld(t require.TestingT, nodes, dataShards int) *world {
	view, err := simulate.Make(simulate.Shape{Nodes: nodes, Zones: 1, Shards: dataShards + 1, Replication: 3}, rand.New(rand.NewPCG(1, 0)).IntN)
	require.NoError(t, err)
	for i := range view.Nodes {
		view.Nodes[i].Load = &plan.NodeLoad{Processor: 0.3, DiskBytes: 1 << 40}
	}
	return &world{t: t, view: view, background: make(map[uint64]float64), listed: make(map[uint64]uint64)}
}

func (w *world) add(shard uint64, demands ...demand) {
	for _, d := range demands {
		w.spaces = append(w.spaces, &space{
			id: uint64(len(w.spaces) + 1), shard: shard, demand: d, bytes: 10 << 20, averages: make([]plan.NamespaceLoad, len(w.view.Shards)+1),
		})
	}
}

func (w *world) addQuiet(shard uint64, count int) {
	w.add(shard, slices.Repeat([]demand{writes(0.0001)}, count)...)
}

func (w *world) hosts(shard uint64, node string) bool {
	return slices.ContainsFunc(w.view.Shards[shard-1].Record.GetReplicas(), func(r *internalv1.ReplicaRecord) bool { return r.GetNodeId() == node })
}

func (w *world) run(d time.Duration) {
	for end := w.now + d; w.now < end; {
		w.now, w.view.Now = w.now+worldTick, w.view.Now.Add(worldTick)
		w.carryOut()
		w.measure()
		if w.now%plan.ReliefInterval == 0 {
			w.report()
			w.begin(w.decide())
		}
	}
}

func (w *world) decide() []plan.Relief {
	moves, _ := w.reliever.Check(w.view, plan.Policy{}, w.tenancy())
	return moves
}

// begin queues moves, and checks that no namespace moves twice in an hour.
func (w *world) begin(moves []plan.Relief) {
	for _, m := range moves {
		ns := w.spaces[m.Namespace-1]
		require.Equal(w.t, ns.shard, m.From)
		require.NotEqual(w.t, m.From, m.To)
		require.False(w.t, ns.occupied)
		require.GreaterOrEqual(w.t, w.view.Now.Sub(ns.movedAt).Abs(), time.Hour, "namespace %d moves again at %v", ns.id, w.now)
		ns.occupied = true
		w.pending, w.moves = append(w.pending, &pendingMove{m, float64(ns.bytes + ns.retained.bytes)}), append(w.moves, w.now)
	}
	require.LessOrEqual(w.t, len(w.pending), 8)
}

func (w *world) carryOut() {
	for i, m := range w.pending {
		ns := w.spaces[m.Namespace-1]
		m.left += ns.demand(w.now).WrittenBytes * worldTick.Seconds()
		if i >= 2 {
			continue
		}
		if m.left -= copyRate * worldTick.Seconds(); m.left <= 0 {
			ns.occupied, ns.movedAt = false, w.view.Now
			if !w.aborts {
				ns.shard = m.To
			}
		}
	}
	w.pending = slices.DeleteFunc(w.pending, func(m *pendingMove) bool { return m.left <= 0 })
}

func (w *world) measure() {
	part := 1 - math.Exp(-worldTick.Minutes())
	for _, ns := range w.spaces {
		for i, average := range ns.averages {
			if average.Writes+average.Reads > 1e-6 {
				ns.averages[i] = plus(average, -part, average)
			}
		}
		ns.averages[ns.shard] = plus(ns.averages[ns.shard], part, ns.demand(w.now))
		ns.write(ns.demand(w.now))
	}
}

func (w *world) report() {
	for i := range w.view.Shards {
		shard := &w.view.Shards[i]
		var total plan.NamespaceLoad
		var busiest []plan.NamespaceLoad
		for _, ns := range w.spaces {
			if average := ns.averages[shard.ID]; average.Writes+average.Reads > 0.01 {
				average.ID = ns.id
				total, busiest = plus(total, 1, average), append(busiest, average)
			}
		}
		slices.SortStableFunc(busiest, func(a, b plan.NamespaceLoad) int { return cmp.Compare(utilization(b), utilization(a)) })
		shard.Load = asShard(total)
		shard.Load.Bytes = w.shardBytes
		shard.Load.Busiest = busiest[:min(len(busiest), 8)]
		shard.Load.Applying = w.background[shard.ID] + utilization(plan.NamespaceLoad{Writes: total.Writes, WrittenBytes: total.WrittenBytes})
	}
}

func (w *world) tenancy() plan.Tenancy {
	t := plan.Tenancy{Shards: make(map[uint64]plan.DataShard), Moves: len(w.pending)}
	for _, shard := range w.view.Shards[1:] {
		_, count := w.loadOf(shard.ID)
		moving := slices.ContainsFunc(w.pending, func(m *pendingMove) bool { return m.From == shard.ID || m.To == shard.ID })
		t.Shards[shard.ID] = plan.DataShard{Namespaces: count, Moving: moving}
	}
	t.Namespace = func(id uint64) (plan.NamespaceInfo, bool) {
		ns := w.spaces[id-1]
		return plan.NamespaceInfo{
			Name: fmt.Sprint("t/", id), Shard: ns.shard, Bytes: ns.bytes, Revisions: ns.retained.revisions, Keys: cmp.Or(ns.keys, ns.bytes>>8),
			MovedAt: ns.movedAt, Occupied: ns.occupied,
		}, true
	}
	t.List = func(shard uint64, limit int) (ids []uint64) {
		after := w.listed[shard]
		for _, ns := range slices.Concat(w.spaces[after:], w.spaces[:after]) {
			if ns.shard == shard && len(ids) < limit {
				ids, w.listed[shard] = append(ids, ns.id), ns.id
			}
		}
		return ids
	}
	if w.edit != nil {
		w.edit(&t)
	}
	return t
}

// loadOf returns a shard's actual load at the moment, and the number of its namespaces.
func (w *world) loadOf(shard uint64) (load float64, namespaces uint64) {
	for _, ns := range w.spaces {
		if ns.shard == shard {
			load, namespaces = load+utilization(ns.demand(w.now)), namespaces+1
		}
	}
	return load, namespaces
}

// relieved reports whether rebalancing is complete, which means that every hot shard has at most one namespace.
func (w *world) relieved() bool {
	return !slices.ContainsFunc(w.view.Shards, func(s plan.Shard) bool {
		load, namespaces := w.loadOf(s.ID)
		return load >= hotShard && namespaces > 1
	})
}

// hotScenario lists the namespaces that make shards 2 and 3 hot.
type hotScenario struct {
	second, third []demand
	// prepare, if set, modifies the first namespace of shard 2 before the simulation starts.
	prepare func(*space)
}

func twoHotShards() map[string]hotScenario {
	several := func(kind func(float64) demand) []demand { return []demand{kind(0.3), kind(0.25), kind(0.2)} }
	many := slices.Repeat([]demand{writes(0.08)}, 10)
	return map[string]hotScenario{
		"several writers":                  {several(writes), several(writes), nil},
		"many small writers":               {many, many, nil},
		"dominant writers":                 {[]demand{writes(0.9)}, []demand{writes(0.7)}, nil},
		"a dominant and several":           {[]demand{writes(0.9)}, several(writes), nil},
		"several readers":                  {several(reads), several(reads), nil},
		"large responses":                  {[]demand{largeReads(0.9)}, several(largeReads), nil},
		"dominant writers of large values": {[]demand{largeWrites(0.9)}, []demand{largeWrites(0.5)}, nil},
		"large values and busy neighbors":  {[]demand{largeWrites(0.9), writes(0.1), reads(0.2)}, several(writes), nil},
		"a long history at the start":      {[]demand{writes(0.9)}, []demand{writes(0.7)}, (*space).fillHistory},
		"too much data at the start":       {[]demand{reads(0.9)}, several(reads), func(ns *space) { ns.bytes = 5 << 30 }},
	}
}

// hotWorld returns a cluster of 16 data shards, of which two are hot, twelve are quiet and two are unused.
func hotWorld(t require.TestingT, hot hotScenario) *world {
	w := newWorld(t, 6, 16)
	w.add(2, hot.second...)
	w.add(3, hot.third...)
	if hot.prepare != nil {
		hot.prepare(w.spaces[0])
	}
	for shard := range uint64(14) {
		w.addQuiet(2+shard, 5)
	}
	return w
}

func TestTwoHotShardsAreRebalancedWithinTenMinutes(t *testing.T) {
	t.Parallel()
	for name, hot := range twoHotShards() {
		for _, failover := range []bool{false, true} {
			w := hotWorld(t, hot)
			for !w.relieved() {
				require.Less(t, w.now, 10*time.Minute, name)
				w.run(worldTick)
				if failover && w.now == 150*time.Second { // just before the first move would be planned
					w.reliever = plan.Reliever{}
				}
			}
			took := w.now
			w.run(3 * time.Hour)
			t.Logf("%s, failover %t: relieved after %v, %d moves in 3 h", name, failover, took, len(w.moves))
			require.True(t, w.relieved(), name)
			require.Less(t, w.moves[len(w.moves)-1], 10*time.Minute, "%s: no move may start after the first ten minutes", name)
		}
	}
}

// If a namespace is too large to move, all quiet namespaces are moved off its shard instead, although most of them appear in no load
// report. The first 40 quiet namespaces cannot move initially, and must not block the rest.
func TestNamespaceThatIsTooLargeToMoveGetsItsShardToItself(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3, 3)
	w.add(2, largeWrites(0.9))
	w.addQuiet(2, 100)
	for _, ns := range w.spaces[1:41] {
		ns.occupied = true
	}
	w.run(40 * time.Minute)
	require.Len(t, w.moves, 60)
	for _, ns := range w.spaces[1:41] {
		ns.occupied = false
	}
	w.run(30 * time.Minute)
	require.True(t, w.relieved())
	require.Len(t, w.moves, 100)
	require.Contains(t, plan.HotShards(w.view, plan.Policy{}, w.tenancy())[0], "t/1 has the shard to itself")
}

func TestTrafficBurstsDoNotCauseNamespaceMoves(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3, 4)
	burst := writes(0.5).times(during(time.Minute, 5*time.Minute, 0))
	w.add(2, burst, burst)
	w.run(2 * time.Hour)
	require.Empty(t, w.moves)
}

// A busy shard that is idle for a minute at a time is not mistaken for a lightly loaded shard that can receive namespaces.
func TestShardWithFluctuatingLoadDoesNotReceiveNamespaces(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3, 2)
	w.add(2, writes(0.3), writes(0.3))
	w.add(3, writes(0.7).times(during(time.Minute, 2*time.Minute, 0)))
	w.run(2 * time.Hour)
	require.Empty(t, w.moves)
}

// A failed move is not retried for an hour, because each attempt can pause the namespace's requests.
func TestAFailedMoveIsNotRepeatedAtOnce(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3, 2)
	w.add(2, reads(0.8))
	w.addQuiet(2, 3)
	w.aborts = true
	w.run(3 * time.Hour)
	require.Len(t, w.moves, 3)
}

// drawWorld returns a cluster with namespaces of random kinds and loads. The vary function changes each namespace's traffic.
func drawWorld(t *rapid.T, vary func(w *world, d demand) demand) *world {
	shards := rapid.IntRange(1, 8).Draw(t, "shards")
	w := newWorld(t, 3, shards)
	for range rapid.IntRange(1, 20).Draw(t, "namespaces") {
		kind := rapid.SampledFrom([]func(float64) demand{writes, largeWrites, reads, largeReads}).Draw(t, "kind")
		load := rapid.SampledFrom([]float64{0.0001, 0.01, 0.05, 0.1, 0.15, 0.2, 0.3, 0.39, 0.45, 0.9}).Draw(t, "load")
		w.add(uint64(2+rapid.IntRange(0, shards-1).Draw(t, "shard")), vary(w, kind(load)))
	}
	return w
}

// No namespace moves twice in an hour (see world.begin), regardless of changes in load and of failovers of the placement
// leader.
func TestNoNamespaceMovesTwiceInAnHour(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		minutes := func(name string) time.Duration {
			return time.Duration(rapid.IntRange(1, 30).Draw(t, name)) * time.Minute
		}
		w := drawWorld(t, func(w *world, d demand) demand {
			switch index := len(w.spaces); rapid.IntRange(0, 2).Draw(t, "variation") {
			case 0:
				on := minutes("on")
				return d.times(during(on, on+minutes("off"), minutes("offset")))
			case 1: // the namespace's load grows after a move, so its new shard becomes hot too
				return d.times(func(time.Duration) float64 {
					if w.spaces[index].movedAt.IsZero() {
						return 1
					}
					return 3
				})
			default:
				return d
			}
		})
		for w.now < 3*time.Hour {
			w.run(minutes("term"))
			w.reliever = plan.Reliever{}
		}
	})
}

// Under a steady load, rebalancing eventually stops, and no move makes the hottest shard noticeably hotter.
func TestRebalancingConvergesUnderSteadyLoad(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		w := drawWorld(t, func(_ *world, d demand) demand { return d })
		peak := func() (peak float64) {
			for _, s := range w.view.Shards {
				load, _ := w.loadOf(s.ID)
				peak = max(peak, load)
			}
			return peak
		}
		before := peak()
		w.run(4 * time.Hour)
		moves := len(w.moves)
		require.LessOrEqual(t, peak(), before+hotShard/4)
		w.run(2 * time.Hour)
		require.Len(t, w.moves, moves)
	})
}
