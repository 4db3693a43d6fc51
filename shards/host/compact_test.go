package host

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
)

func TestCompactionStepSizeGrowsWithTheBacklog(t *testing.T) {
	t.Parallel()
	for behind, events := range map[time.Duration]uint32{
		0: 128, time.Second: 128, 2 * time.Second: 256, 6 * time.Second: 1024, 59 * time.Second: 1024, time.Minute: 4096, 1000 * time.Hour: 4096,
	} {
		require.Equal(t, events, sliceEvents(behind), behind)
	}
}

func TestCompactionStepsStayShortButKeepUpWithWrites(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		each    time.Duration // the time to remove one event
		written int64         // the number of events written between two compaction steps
		aging   bool
		want    uint32
	}{
		"cheap events":                {each: 4 * time.Microsecond, want: sliceEventsMax},
		"costly events":               {each: 80 * time.Microsecond, want: 250},
		"very costly events":          {each: time.Millisecond, want: sliceEventsMin},
		"costly events, many writes":  {each: 80 * time.Microsecond, written: 1000, want: 2000},
		"many writes, age compaction": {each: 80 * time.Microsecond, written: 1000, aging: true, want: 4000},
		"a flood":                     {each: 80 * time.Microsecond, written: 100_000, want: sliceEventsMax},
	} {
		var pace slicePace
		var now applied
		var events uint32
		for range 10 {
			events = pace.next(sliceEventsMax, now, tt.aging)
			now = applied{now.events + tt.written, now.took + time.Duration(events)*tt.each}
		}
		require.Equal(t, tt.want, events, name)
	}
}

func TestCompactorAlternatesBetweenCompactingAndPurging(t *testing.T) {
	t.Parallel()
	const aged = 1
	var c compactor
	busy := machine.Backlog{Purges: 5}
	require.Nil(t, c.next(machine.Backlog{}, 0, 128, machine.Level), "an idle shard gets no command")
	for last := range uint64(3) {
		require.NotNil(t, c.next(busy, aged, 128, machine.Level).GetCompactAged())
		require.True(t, c.handleResponse(&internalv1.CompactAgedResponse{}, aged))
		purge := c.next(busy, aged, 128, machine.Level)
		require.EqualValues(t, 9, purge.GetLevel())
		require.Equal(t, last, purge.GetPurgeSlice().GetAfterNamespaceId())
		require.True(t, c.handleResponse(&internalv1.PurgeSliceResponse{LastNamespaceId: last + 1}, aged))
	}
	old := c.next(busy, 0, 128, 8)
	require.Zero(t, old.GetLevel())
	require.Zero(t, old.GetPurgeSlice().GetAfterNamespaceId(), "replicas of the previous version would ignore this field")
	require.False(t, c.handleResponse(&internalv1.PurgeSliceResponse{}, 0), "the remaining backlog belongs to namespaces that are being moved")
	require.False(t, c.handleResponse(nil, aged))
}
