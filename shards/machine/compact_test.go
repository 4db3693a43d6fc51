package machine_test

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/shards/store/storetest"
	"github.com/flotillakv/flotilla/shards/work"
	"github.com/flotillakv/flotilla/tenancy"
)

// compactAged compacts all revisions older than an hour, with the commands that a shard's leader would propose.
func (s *shard) compactAged(nowMS uint64) {
	s.t.Helper()
	for more := true; more; {
		result := s.entry(nowMS, &internalv1.Command{Operation: &internalv1.Command_CompactAged{
			CompactAged: &internalv1.CompactAged{BeforeMs: nowMS - hourMS, NamespacesMax: 10},
		}})[0]
		response, ok := result.Response.(*internalv1.CompactAgedResponse)
		require.True(s.t, ok)
		more = response.GetMore()
	}
}

// purge purges all compacted revisions.
func (s *shard) purge(nowMS uint64) {
	s.t.Helper()
	for more := true; more; {
		result := s.entry(nowMS, &internalv1.Command{Operation: &internalv1.Command_PurgeSlice{
			PurgeSlice: &internalv1.PurgeSlice{EventsMax: 10},
		}})[0]
		response, ok := result.Response.(*internalv1.PurgeSliceResponse)
		require.True(s.t, ok)
		more = response.GetMore()
	}
}

// keeping sets the history retention in a command, and returns the command.
func keeping(history time.Duration, c *internalv1.Command) *internalv1.Command {
	c.HistorySeconds = uint64(history / time.Second)
	return c
}

// Each write carries the namespace's history retention period. The revision that the write replaces must stay readable for that long,
// unless a later write lowers the retention. Once writes stop, all history must be compacted soon after the retention has passed. The
// test applies random writes, lease expiries and restarts at random times, and varies the retention.
func TestHistoryIsReadableForItsRetention(t *testing.T) {
	t.Parallel()
	st, err := store.Open(storetest.NewDisk().Config())
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, st.Close()) })
	shards := uint64(0)
	rapid.Check(t, func(r *rapid.T) {
		shards++
		s := &shard{t: t, rows: st.Shard(shards)}
		s.load()
		type write struct{ atMS, keptMS, before uint64 }
		var writes []write
		now, kept := uint64(1000*hourMS), uint64(hourMS)
		revision := func() uint64 { return uint64(s.state(1).Revision) }
		for range rapid.IntRange(1, 40).Draw(r, "steps") {
			now += rapid.OneOf(rapid.Uint64Range(0, machine.AgeBucketMS), rapid.Uint64Range(0, 3*hourMS)).Draw(r, "time passes")
			before := revision()
			switch rapid.IntRange(0, 7).Draw(r, "what") {
			case 0:
				s.load()
			case 1: // a lease expiry, whose command carries no retention
				s.entry(now, keeping(time.Duration(kept)*time.Millisecond, grant(1, 7, time.Second)), keeping(time.Duration(kept)*time.Millisecond, putOn(1, 7, "k")))
				writes = append(writes, write{now, kept, before})
				before = revision()
				s.expire(now+1000, 10, 10)
			case 2, 3:
				history := rapid.SampledFrom([]time.Duration{0, time.Hour, 61 * time.Minute, 5 * time.Hour, 24 * time.Hour}).Draw(r, "history")
				kept = uint64(max(history, time.Hour).Milliseconds())
				s.entry(now, keeping(history, put(1, 1, "k", "v", "")))
			default:
				s.entry(now, keeping(time.Duration(kept)*time.Millisecond, put(1, 1, "k", "v", "")))
			}

			if revision() != before {
				writes = append(writes, write{now, kept, before})
			}
			s.compactAged(now)
			for i, least := len(writes)-1, uint64(1<<62); i >= 0; i-- {
				least = min(least, writes[i].keptMS)
				if now-writes[i].atMS <= least {
					require.LessOrEqual(r, uint64(s.state(1).CompactRevision), writes[i].before, "%d ms after %+v", now-writes[i].atMS, writes[i])
				}
			}
		}

		before := revision()
		s.entry(now, keeping(time.Duration(kept)*time.Millisecond, put(1, 1, "k", "v", "")))
		s.compactAged(now + kept)
		require.LessOrEqual(r, uint64(s.state(1).CompactRevision), before)
		s.compactAged(now + kept + 4*machine.AgeBucketMS)
		require.Equal(r, s.state(1).Revision, s.state(1).CompactRevision)
	})
}

// The age of revisions is tracked in intervals of AgeBucketMS. A retention period that ends within an interval is rounded up to the end
// of that interval.
func TestHistoryRetentionIsRoundedUp(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	const end = hourMS + machine.AgeBucketMS
	s.entry(end-30_000, keeping(time.Hour+2*time.Minute, put(1, 1, "k", "1", "")))
	s.entry(end-20_000, keeping(time.Hour+time.Minute, put(1, 1, "k", "2", "")))
	s.compactAged(end + hourMS)
	require.LessOrEqual(t, s.state(1).CompactRevision, mvcc.Revision(1))
	s.compactAged(end + hourMS + machine.AgeBucketMS)
	require.EqualValues(t, 2, s.state(1).CompactRevision)
}

// A retention above the maximum is capped, so that the history is still compacted eventually.
func TestHistoryRetentionIsCapped(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	endless := put(1, 1, "k", "1", "")
	endless.HistorySeconds = 1<<64 - 1
	s.entry(hourMS, endless)
	const most = tenancy.HistorySecondsMax * 1000
	s.compactAged(hourMS + most - 1)
	require.Zero(t, s.state(1).CompactRevision)
	s.compactAged(2*hourMS + most + 4*machine.AgeBucketMS)
	require.EqualValues(t, 2, s.state(1).CompactRevision)
}

// When a shard purges a deletion from its history, it records the affected key range. It does so only from the feature level that
// introduced these records, because older replicas do not write them. The records must survive restarts and be included in snapshots.
func TestRecordingPurgedDeletionsRequiresItsFeatureLevel(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	s.entry(hourMS, raise(6))
	round := func(deleted string) mvcc.Revision {
		t.Helper()
		s.entry(hourMS, put(1, 1, deleted, "1", ""), remove(1, deleted), put(1, 1, "k", "1", ""))
		newest := s.state(1).Revision
		s.entry(hourMS, compactTo(uint64(newest)))
		s.purge(hourMS)
		return newest
	}
	unchanged := func(key string, from mvcc.Revision) bool {
		t.Helper()
		view := s.rows.NewView()
		defer func() { require.NoError(t, view.Close()) }()
		state, only := s.state(1), tenancy.OneKey([]byte(key))
		unchanged, err := mvcc.Unchanged(view.Namespace(1), &state, only.Start, only.End, from, 10)
		require.NoError(t, err)
		return unchanged
	}
	first := round("a")
	require.Zero(t, s.state(1).DeletionsFrom)
	require.False(t, unchanged("never", first-1))

	s.entry(hourMS, raise(machine.Level))
	round("b")
	check := func() {
		t.Helper()
		require.False(t, unchanged("never", first), "deletions that were purged before the level was raised are unknown")
		require.True(t, unchanged("never", first+1))
		require.False(t, unchanged("b", first+1))
	}
	check()
	s.load()
	round("b")
	check()

	var stream bytes.Buffer
	snapshot := s.rows.Snapshot()
	require.NoError(t, snapshot.WriteTo(&stream, nil))
	require.NoError(t, snapshot.Close())
	other := newShard(t)
	require.NoError(t, other.rows.Restore(&stream, nil))
	s = other
	s.load()
	check()

	s.entry(hourMS, &internalv1.Command{NamespaceId: 1, Epoch: 2, Operation: &internalv1.Command_DropNamespaceSlice{
		DropNamespaceSlice: &internalv1.DropNamespaceSlice{RowsMax: 10},
	}})
	view := s.rows.NewView()
	defer func() { require.NoError(t, view.Close()) }()
	_, ok, err := view.Row(machine.TableDeletions, 1, nil)
	require.NoError(t, err)
	require.False(t, ok, "the record of deletions is dropped with the namespace")
}

func compactTo(revision uint64) *internalv1.Command {
	return &internalv1.Command{NamespaceId: 1, Epoch: 1, Operation: &internalv1.Command_Compact{
		Compact: &flotillav1.CompactRequest{Revision: revision},
	}}
}

func TestRevisionWithManyDeletionsIsPurgedIncrementally(t *testing.T) {
	t.Parallel()
	const keys, events = 5000, 500
	for level, wantSlices := range map[uint32]int{work.Level - 1: keys / events, work.Level: 2 * keys / events} {
		s := newShard(t)
		s.entry(hourMS, raise(level))
		for i := range keys {
			s.entry(hourMS, put(1, 1, fmt.Sprint(i), "v", ""))
		}
		s.entry(hourMS, &internalv1.Command{NamespaceId: 1, Epoch: 1, Operation: &internalv1.Command_Delete{
			Delete: &flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Range{Range: &flotillav1.KeyRange{Start: []byte("0")}}},
		}})
		s.compactEach(hourMS, 1, 1)
		var purged uint64
		for range wantSlices {
			s.load()
			require.Equal(t, 1, s.machine.Backlog().Purges)
			response, ok := s.entry(hourMS, &internalv1.Command{Operation: &internalv1.Command_PurgeSlice{
				PurgeSlice: &internalv1.PurgeSlice{EventsMax: events},
			}})[0].Response.(*internalv1.PurgeSliceResponse)
			require.True(t, ok)
			purged += response.GetPurged()
			if cost := s.machine.EntryCost(); level == work.Level {
				require.Greater(t, cost.Units(), events)
				require.LessOrEqual(t, cost.Units(), work.BackgroundUnits)
			} else {
				require.Zero(t, s.state(1).PurgeCursor)
			}
		}
		require.Zero(t, s.machine.Backlog().Purges)
		require.EqualValues(t, keys, purged)
	}
}
