package machine_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/tenancy"
)

// writeEach writes one key, the given number of times, in each namespace whose ID is in [from, to].
func (s *shard) writeEach(nowMS, from, to uint64, times int) {
	s.t.Helper()
	var commands []*internalv1.Command
	for ns := from; ns <= to; ns++ {
		for range times {
			commands = append(commands, put(ns, 1, "k", "v", ""))
		}
	}
	s.entry(nowMS, commands...)
}

// compactEach compacts namespaces to their newest revisions.
func (s *shard) compactEach(nowMS, from, to uint64) {
	s.t.Helper()
	var commands []*internalv1.Command
	for ns := from; ns <= to; ns++ {
		c := compactTo(uint64(s.state(tenancy.NamespaceID(ns)).Revision))
		c.NamespaceId = ns
		commands = append(commands, c)
	}
	s.entry(nowMS, commands...)
}

// Purging deletes compacted history. Small namespaces must not wait for the purge of a large namespace with a lower ID. The large
// namespace must not starve either, even if the small namespaces keep compacting. Both guarantees also hold across restarts.
func TestCompactedHistoryIsPurgedRoundRobinAcrossNamespaces(t *testing.T) {
	t.Parallel()
	const small, events = 300, 30
	s := newShard(t)
	s.entry(hourMS, raise(machine.Level))
	s.writeEach(hourMS, 1, 1, 30*events)
	s.compactEach(hourMS, 1, 1)
	last := uint64(0)
	for round := range uint64(3) {
		s.writeEach(hourMS+round, 2, 1+small, 2)
		s.compactEach(hourMS+round, 2, 1+small)
		require.Equal(t, 1+small, s.machine.Backlog().Purges)
		require.Equal(t, hourMS+max(round, 1)-1, s.machine.Backlog().SinceMS)
		s.load()
		before, slices := s.state(1).PurgedRevision, 0
		for ; s.machine.Backlog().Purges > 1; slices++ {
			response, ok := s.entry(hourMS+round, &internalv1.Command{Operation: &internalv1.Command_PurgeSlice{
				PurgeSlice: &internalv1.PurgeSlice{EventsMax: events, AfterNamespaceId: last},
			}})[0].Response.(*internalv1.PurgeSliceResponse)
			require.True(t, ok)
			require.True(t, response.GetMore())
			last = response.GetLastNamespaceId()
		}
		require.LessOrEqual(t, slices, 3*small/events+6, "small namespaces share a slice")
		require.Greater(t, s.state(1).PurgedRevision, before)
	}

	s.purge(hourMS + 3)
	require.Zero(t, s.machine.Backlog().Purges)
	require.Zero(t, s.machine.Backlog().SinceMS)
}

// scans records the reads of a shard's rows.
type scans struct {
	// The "starts" field holds the start key of each scan, by table. The "read" field counts iterator steps and single-row reads.
	starts map[machine.Table][]string
	read   int
}

type scannedRows struct {
	machine.RowIterator
	*scans
}

func (r scannedRows) Next() bool {
	r.read++
	return r.RowIterator.Next()
}

func (s *scans) scan(rows machine.Rows, table machine.Table, ns tenancy.NamespaceID, start, end []byte) machine.RowIterator {
	if s.starts == nil {
		s.starts = make(map[machine.Table][]string)
	}
	s.starts[table] = append(s.starts[table], string(start))
	return scannedRows{rows.Rows(table, ns, start, end), s}
}

type scannedBatch struct {
	*store.Batch
	*scans
}

func (b scannedBatch) Rows(table machine.Table, ns tenancy.NamespaceID, start, end []byte) machine.RowIterator {
	return b.scan(b.Batch, table, ns, start, end)
}

type scannedView struct {
	*store.View
	*scans
}

func (v scannedView) Rows(table machine.Table, ns tenancy.NamespaceID, start, end []byte) machine.RowIterator {
	return v.scan(v.View, table, ns, start, end)
}

func (v scannedView) Row(table machine.Table, ns tenancy.NamespaceID, key []byte) ([]byte, bool, error) {
	v.read++
	return v.View.Row(table, ns, key)
}

// Each maintenance scan must resume where the previous scan stopped. A scan from the start of the table would step over all the
// tombstones again, so the cost would be quadratic in the number of namespaces.
func TestMaintenanceDoesNotRescanDeletedRows(t *testing.T) {
	t.Parallel()
	const namespaces = 200
	s := newShard(t)
	s.writeEach(hourMS, 1, namespaces, 2)
	require.EqualValues(t, hourMS+machine.AgeBucketMS, s.machine.Backlog().AgedMS)

	batch := scannedBatch{s.rows.NewBatch(), new(scans)}
	defer func() { require.NoError(t, batch.Close()) }()
	var commands []*internalv1.Command
	for range 2 * namespaces / 10 { // each namespace has one row in TableAges for its writes, and one more once it is idle
		commands = append(commands,
			&internalv1.Command{Operation: &internalv1.Command_CompactAged{CompactAged: &internalv1.CompactAged{BeforeMs: 2 * hourMS, NamespacesMax: 10}}},
			&internalv1.Command{Operation: &internalv1.Command_PurgeSlice{PurgeSlice: &internalv1.PurgeSlice{EventsMax: 100}}})
	}
	_, err := s.machine.Apply(batch, s.index+1, encodeEntry(t, 3*hourMS, commands...), nil)
	require.NoError(t, err)
	require.Zero(t, s.machine.Backlog(), "idle namespaces leave no backlog")
	require.Empty(t, batch.starts[machine.TablePurges])
	starts := batch.starts[machine.TableAges]
	require.True(t, slices.IsSorted(starts))
	require.GreaterOrEqual(t, len(slices.Compact(starts)), 2*namespaces, "each search begins at the row that was removed last")
}

func TestDroppingANamespaceDoesNotRescanRowsDeletedByEarlierDrops(t *testing.T) {
	t.Parallel()
	const namespaces = 10
	s := newShard(t)
	s.writeEach(hourMS, 1, namespaces, 1)
	drop := func(ns uint64) *internalv1.Command {
		return &internalv1.Command{NamespaceId: ns, Epoch: 2, Operation: &internalv1.Command_DropNamespaceSlice{
			DropNamespaceSlice: &internalv1.DropNamespaceSlice{RowsMax: 10},
		}}
	}
	for ns := uint64(1); ns < namespaces; ns++ {
		require.NoError(t, s.entry(hourMS, drop(ns))[0].Err)
	}
	batch := scannedBatch{s.rows.NewBatch(), new(scans)}
	defer func() { require.NoError(t, batch.Close()) }()
	_, err := s.machine.Apply(batch, s.index+1, encodeEntry(t, hourMS, drop(namespaces)), nil)
	require.NoError(t, err)
	require.Equal(t, string(machine.AppendAgeKey(nil, hourMS/machine.AgeBucketMS, namespaces-1)), slices.Min(batch.starts[machine.TableAges]))
}

// The cost of starting a replica or exporting a namespace must not grow with the number of other namespaces, whether or not their
// history has been compacted.
func TestStartupAndExportCostIsIndependentOfOtherNamespaces(t *testing.T) {
	t.Parallel()
	cost := func(namespaces uint64) (read []int) {
		s := newShard(t)
		s.entry(hourMS, raise(machine.Level))
		measure := func() (ages int) {
			require.NoError(t, s.entry(hourMS+2*machine.AgeBucketMS, step(1, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_FOLLOW}))[0].Err)
			view := scannedView{s.rows.NewView(), new(scans)}
			defer func() { require.NoError(t, view.Close()) }()
			_, err := machine.New().Load(view)
			require.NoError(t, err)
			exported, err := machine.Export(view, moving, &internalv1.ExportNamespace{BytesMax: 1 << 20})
			require.NoError(t, err)
			read = append(read, view.read)
			for _, row := range exported.GetRows() {
				if machine.Table(row.GetTable()) == machine.TableAges && !row.GetRemoved() {
					ages++
				}
			}
			return ages
		}

		s.writeEach(hourMS, 1, namespaces, 1)
		s.writeEach(hourMS+machine.AgeBucketMS, moving+1, namespaces, 1)
		s.writeEach(hourMS+2*machine.AgeBucketMS, 1, namespaces, 1)
		require.Equal(t, 2, measure())
		s.compactAged(3 * hourMS)
		s.purge(3 * hourMS)
		require.Zero(t, measure())
		return read
	}
	require.Equal(t, cost(moving+1), cost(100))
}

// This test imitates a control plane that renews leases and writes events for hours, and never compacts. The namespace must
// retain at most the last 75 minutes of history, and a read of an older revision must report the compact revision.
func TestNamespaceThatNeverCompactsStaysBounded(t *testing.T) {
	t.Parallel()
	const minuteMS, writes = 60_000, 3
	s := newShard(t)
	s.entry(hourMS, raise(machine.Level))
	for minute := range uint64(4 * 60) {
		now := hourMS + minute*minuteMS
		s.entry(now, put(1, 1, "lease", "v", ""), put(1, 1, fmt.Sprint("event", minute+1), "v", ""), remove(1, fmt.Sprint("event", minute)))
		s.compactAged(now)
		s.purge(now)
	}
	view := s.rows.NewView()
	defer func() { require.NoError(t, view.Close()) }()
	it, versions := view.AllVersions(1, nil, 0), 0
	for it.Next() {
		versions++
	}
	require.NoError(t, it.Close())
	require.GreaterOrEqual(t, versions, 60*writes)
	require.LessOrEqual(t, versions, 75*writes)

	state := s.state(1)
	_, err := mvcc.Get(view.Namespace(1), &state, &flotillav1.GetRequest{Key: []byte("lease"), Revision: 2})
	require.Equal(t, &mvcc.CompactedError{CompactRevision: state.CompactRevision}, err)
}

func TestIDSetIsOrdered(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		const most = 1500
		var set machine.IDSet
		var has [most]bool
		for range rapid.IntRange(1, 6).Draw(t, "runs") {
			from, step, add := rapid.IntRange(0, most-1).Draw(t, "from"), rapid.SampledFrom([]int{1, 2, -1, -3}).Draw(t, "step"), rapid.Bool().Draw(t, "add")
			for id := from; id >= 0 && id < most; id += step {
				has[id] = add
				set.Set(tenancy.NamespaceID(id), add)
			}
		}
		next := slices.Index(has[:], true)
		for id := most - 1; id >= 0 && next >= 0; id-- {
			if got := set.After(tenancy.NamespaceID(id)); got != tenancy.NamespaceID(next) {
				t.Fatalf("%d follows %d, not %d", got, id, next)
			}
			if has[id] {
				next = id
			}
		}
	})
}
