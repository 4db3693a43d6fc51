package machine_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
)

// mark sets a backup mark, which is a point from which the shard tracks changed namespaces. The "since" argument is an earlier mark, and
// the result reports whether the shard still remembers it.
func (s *shard) mark(number, token uint64, since *internalv1.Mark) bool {
	s.t.Helper()
	result := s.entry(1000, &internalv1.Command{Operation: &internalv1.Command_SetMark{SetMark: &internalv1.SetMark{
		Mark: &internalv1.Mark{Number: number, Token: token}, Since: since,
	}}})[0]
	require.NoError(s.t, result.Err)
	set, ok := result.Response.(*internalv1.SetMarkResponse)
	require.True(s.t, ok)
	return set.GetKnown()
}

func (s *shard) changedSince(mark uint64) (ids []uint64) {
	s.t.Helper()
	view := s.rows.NewView()
	defer func() { require.NoError(s.t, view.Close()) }()
	for req := (&internalv1.ChangedRequest{Since: mark}); ; {
		page, err := machine.Changed(view, req)
		require.NoError(s.t, err)
		if ids, req.From = append(ids, page.GetNamespaceIds()...), page.GetTo(); len(req.GetFrom()) == 0 {
			return ids
		}
	}
}

func (s *shard) exportSmall(epoch uint64, ids ...uint64) []*internalv1.SmallNamespace {
	s.t.Helper()
	view := s.rows.NewView()
	defer func() { require.NoError(s.t, view.Close()) }()
	response, err := machine.ExportSmall(view, &internalv1.ExportSmall{NamespaceIds: ids, Epochs: slices.Repeat([]uint64{epoch}, len(ids))})
	require.NoError(s.t, err)
	return response.GetNamespaces()
}

func TestShardListsTheNamespacesChangedSinceABackup(t *testing.T) {
	t.Parallel()
	s := levelled(t)
	s.entry(1000, put(1, 1, "k", "v", ""), put(2, 1, "k", "v", ""), put(3, 1, "k", "v", ""))
	require.Empty(t, s.changedSince(0), "nothing is listed before the first mark")
	require.False(t, s.mark(1, 11, nil))
	s.entry(1000, put(1, 1, "k", "v", ""), put(2, 1, "k", "v", ""), put(2, 1, "k", "v", ""), within(1, 1, put(3, 1, "refused", "v", "")))
	require.True(t, s.mark(2, 22, &internalv1.Mark{Number: 1, Token: 11}))
	s.load()
	s.entry(1000, put(1, 1, "k", "v", ""))
	require.Equal(t, []uint64{2, 1}, s.changedSince(1), "each namespace is listed once")
	require.Equal(t, []uint64{1}, s.changedSince(2))

	require.False(t, s.mark(1, 11, &internalv1.Mark{Number: 2, Token: 99}), "the mark belongs to a history that was lost")
	s.entry(1000, put(3, 1, "k", "v", ""), &internalv1.Command{NamespaceId: 1, Epoch: 2, Operation: &internalv1.Command_DropNamespaceSlice{
		DropNamespaceSlice: &internalv1.DropNamespaceSlice{RowsMax: 100},
	}})
	require.Equal(t, []uint64{3}, s.changedSince(2), "a late mark does not move the shard backward, and a dropped namespace leaves no row")

	s.mark(1+machine.MarksKept, 0, nil)
	require.False(t, s.mark(2+machine.MarksKept, 0, &internalv1.Mark{Number: 1, Token: 11}))
	var many []*internalv1.Command
	for id := range uint64(2500) {
		many = append(many, put(100+id, 1, "k", "v", ""))
	}
	s.entry(1000, many...)
	require.Len(t, s.changedSince(2+machine.MarksKept), 2500)
}

// The ExportSmall function exports several small namespaces at once. It must return the same rows as the Export function, including the
// rows of the lease, timer and revision age tables. It must return no rows of other namespaces.
func TestBulkExportOfSmallNamespacesMatchesTheRegularExport(t *testing.T) {
	t.Parallel()
	for seed := range uint64(5) {
		chance := rand.New(rand.NewPCG(seed, 0))
		m := newBackupMover(t, chance)
		m.epoch = 1
		write := m.writer(chance)
		for range 60 {
			m.now += chance.Uint64N(machine.AgeBucketMS / 10)
			write()
			require.NoError(t, m.do(m.from, put(moving+1, 1, "neighbour", "v", "")).Err)
		}

		small := m.from.exportSmall(m.epoch, moving)[0]
		whole := m.backUp(0, func() {})
		var want, got []string
		tables := make(map[machine.Table]bool)
		for _, row := range whole.rows {
			encoded, err := machine.AppendRow(nil, row)
			require.NoError(t, err)
			want, tables[machine.Table(row.GetTable())] = append(want, string(encoded)), true
		}
		require.True(t, tables[machine.TableTimers] && tables[machine.TableAges] && tables[machine.TableLeases], "%v", tables)

		for rest := small.GetRows(); len(rest) > 0; {
			_, n := protowire.ConsumeBytes(rest)
			got, rest = append(got, string(rest[:n])), rest[n:]
		}
		require.ElementsMatch(t, want, got)
		whole.state.Move.ClockMs = small.GetState().GetMove().GetClockMs()
		require.True(t, proto.Equal(whole.state, small.GetState()), "%v\n%v", whole.state, small.GetState())
	}
}

func TestBulkExportOfSmallNamespacesSkipsLargeNamespaces(t *testing.T) {
	t.Parallel()
	s, large := levelled(t), strings.Repeat("x", 100<<10)
	for i := range 3 {
		s.entry(1000, put(1, 1, fmt.Sprint(i), large, ""), put(2, 1, "with history", large, ""))
	}
	s.entry(1000, put(3, 1, "k", "v", ""))
	s.entry(1000, put(3, 2, "under another epoch", "v", ""), put(moving, 1, "k", "v", ""), step(1, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_FOLLOW}))
	list := s.exportSmall(1, 1, 2, 3, moving, 5)
	for i, small := range list[:4] {
		require.Zero(t, proto.Size(small), i)
	}
	require.EqualValues(t, 1, list[4].GetState().GetRevision(), "a namespace that was never written to counts as small")
	require.Nil(t, s.exportSmall(2, 5)[0].GetState(), "a namespace that has moved and is missing from this replica is left out")

	var ids []uint64
	for id := uint64(10); id < 30; id++ {
		s.entry(1000, put(id, 1, "k", large, ""))
		ids = append(ids, id)
	}
	require.Len(t, s.exportSmall(1, ids...), 11, "a response is limited to about 1 MiB")
}
