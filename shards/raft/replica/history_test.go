package replica

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestHistoryKeepsTheLatestEntries(t *testing.T) {
	t.Parallel()
	r := &Replica{}
	known := func(first, last uint64) {
		t.Helper()
		gotFirst, gotLast := r.Known()
		require.Equal(t, []uint64{first, last}, []uint64{gotFirst, gotLast})
	}
	r.past.begin(10, 0) // the shard does not track its history yet
	known(0, 0)
	r.past.begin(10, 1)
	r.past.add(11, 2)
	r.past.add(14, 3) // 12 and 13 are Raft's internal entries
	known(10, 14)
	require.Equal(t, []uint64{0, 1, 2, 2, 2, 3, 0}, []uint64{
		r.HistoryAt(9), r.HistoryAt(10), r.HistoryAt(11), r.HistoryAt(12), r.HistoryAt(13), r.HistoryAt(14), r.HistoryAt(15),
	})
	for index := uint64(15); index <= 3*pastMax; index++ {
		r.past.add(index, index)
	}
	known(2*pastMax+1, 3*pastMax)
	require.EqualValues(t, 2*pastMax+1, r.HistoryAt(2*pastMax+1))
	require.Zero(t, r.HistoryAt(2*pastMax), "the entry's slot has been overwritten by a newer entry")

	r.past.begin(7, 4) // start over, as after a snapshot from another replica
	known(7, 7)
	r.past.add(7+pastMax, 5) // leave a gap that is larger than the ring buffer
	known(7+pastMax, 7+pastMax)
}
