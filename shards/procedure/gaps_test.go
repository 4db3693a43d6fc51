package procedure_test

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/procedure"
)

func TestSequenceWithGapsFindsTheNextAndPreviousUsedNumbers(t *testing.T) {
	t.Parallel()
	for seed := range uint64(50) {
		random := rand.New(rand.NewPCG(seed, 0))
		var gaps procedure.Gaps
		used, newest := []uint64{0}, uint64(0)
		for range 12 {
			for range random.IntN(3) {
				to := newest + random.Uint64N(4)
				gaps, newest = gaps.Skip(newest, to), to
			}
			newest++
			used = append(used, newest)
		}
		for n := range newest {
			next, _ := slices.BinarySearch(used, n+1)
			require.Equal(t, used[next], gaps.After(n))
			require.Equal(t, used[next], gaps.From(n).After(n))
			for steps := range used {
				require.Equal(t, used[max(next-1-steps, 0)], gaps.Back(n, uint64(steps)))
			}
		}
		require.Empty(t, gaps.From(newest))
	}
}
