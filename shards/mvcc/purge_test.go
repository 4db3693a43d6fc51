package mvcc_test

import (
	"fmt"
	"math"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/work"
)

// A purge deletes the data that compaction has made obsolete. Purging in small steps must remove the same data as purging all at once,
// for any interleaving of the steps with writes and compactions.
func TestIncrementalPurgeMatchesFullPurge(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		sliced, whole := newSpace(), newSpace()
		slice := func(t *rapid.T) {
			events := rapid.IntRange(1, 5).Draw(t, "events")
			result, err := mvcc.PurgeWithin(sliced.store, &sliced.state, events, work.BackgroundUnits)
			require.NoError(t, err)
			require.LessOrEqual(t, result.Events, events)
		}
		write := func(t *rapid.T, requests ...proto.Message) {
			for _, s := range []*space{sliced, whole} {
				_, err := s.cost(0, requests...)
				require.NoError(t, err)
			}
		}
		t.Repeat(map[string]func(*rapid.T){
			"put": func(t *rapid.T) {
				var puts []proto.Message
				for i := range rapid.IntRange(1, 12).Draw(t, "keys") {
					puts = append(puts, putOf(fmt.Sprint("k", i)))
				}
				write(t, puts...)
			},
			"delete": func(t *rapid.T) { write(t, deleteRange(numberedKeys)) },
			"compact": func(*rapid.T) {
				sliced.state.CompactRevision, whole.state.CompactRevision = whole.state.Revision, whole.state.Revision
			},
			"slice": slice,
			"finish": func(t *rapid.T) {
				for sliced.state.PurgedRevision != sliced.state.CompactRevision {
					slice(t)
				}
				_, err := mvcc.Purge(whole.store, &whole.state, math.MaxInt)
				require.NoError(t, err)
				require.Equal(t, whole.state, sliced.state)
				require.Equal(t, fmt.Sprint(whole.store.Contents()), fmt.Sprint(sliced.store.Contents()))
			},
		})
	})
}

func TestPurgeStaysWithinItsWorkBudget(t *testing.T) {
	t.Parallel()
	const keys, units = 200, 100
	for _, valueBytes := range []int{1, 200_000} {
		s := numberedSpace(t, keys, valueBytes)
		_, err := s.txn(&flotillav1.TxnRequest{Success: operations(deleteRange(numberedKeys))})
		require.NoError(t, err)
		s.state.CompactRevision = s.state.Revision
		events := 0
		for done := false; !done; {
			result, err := mvcc.PurgeWithin(s.store, &s.state, math.MaxInt, units)
			require.NoError(t, err)
			require.LessOrEqual(t, result.Cost.Units(), units)
			require.LessOrEqual(t, result.Versions*valueBytes, 2<<20)
			events, done = events+result.Events, result.Done
		}
		require.Equal(t, 2*keys, events, "each event is visited once")
	}
}
