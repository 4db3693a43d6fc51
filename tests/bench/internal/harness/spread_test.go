package harness

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// newSpreadCallers returns a preloaded fake and its callers.
func newSpreadCallers(t *testing.T, s Spread, keys, callers int) (*fakeTarget, []*Caller) {
	t.Helper()
	d := NewData(keys, 1)
	d.Spread = s
	fake, side := newFake(t, d)
	return fake, NewCallers(side, d, callers)
}

func TestSpreadOptionSelectsTheKeyDistribution(t *testing.T) {
	t.Parallel()
	const keys, calls = 1000, 20_000
	for _, tc := range []struct {
		spread Spread
		// hottest is the most frequently used key, if there is one. The "share" field is that key's fraction of the calls.
		hottest int
		share   float64
		// inFront is the fraction of calls that go to the first half of the keys.
		inFront float64
	}{
		{spread: SpreadEven, hottest: -1, inFront: 0.5},
		{spread: spreadSkewed, hottest: scatter % keys, share: 0.14, inFront: 0.5},
		{spread: spreadGrowing, hottest: keys - 1, share: 0.14, inFront: 0.1},
	} {
		t.Run(string(tc.spread), func(t *testing.T) {
			t.Parallel()
			_, callers := newSpreadCallers(t, tc.spread, keys, 1)
			counts := make([]int, keys)
			inFront := 0
			for range calls {
				i := callers[0].oneOf(keys)
				counts[i]++
				if i < keys/2 {
					inFront++
				}
			}
			require.InDelta(t, tc.inFront, float64(inFront)/calls, 0.1)
			if tc.hottest >= 0 {
				require.InDelta(t, tc.share, float64(counts[tc.hottest])/calls, 0.02)
			} else {
				for i, n := range counts {
					require.Less(t, n, calls/100, "key %d", i)
				}
			}
		})
	}
}

func TestHotKeysAreScatteredOverAllKeys(t *testing.T) {
	t.Parallel()
	for _, keys := range []int{1, 16, 97, 1000, 1 << 15, 100_000} {
		seen := make([]bool, keys)
		for rank := range keys {
			i := (rank + 1) * scatter % keys
			require.False(t, seen[i], "two ranks map to the same key out of %d keys", keys)
			seen[i] = true
		}
	}
}

func TestWorkloadsRunWithEachKeyDistribution(t *testing.T) {
	t.Parallel()
	creates := map[string]bool{"put": true, "put-get": true, "txn": true}
	for _, s := range []Spread{spreadSkewed, spreadGrowing} {
		for _, w := range workloads() {
			if w.onlyNamed {
				continue
			}
			t.Run(string(s)+"/"+w.Name, func(t *testing.T) {
				t.Parallel()
				fake, callers := newSpreadCallers(t, s, 300, 7)
				require.NoError(t, PrepareCallers(t.Context(), w, callers))
				latencies, _, err := runLoad(t.Context(), w, callers, 5*time.Millisecond)
				require.NoError(t, err)
				there := 300
				if s == spreadGrowing && creates[w.Name] {
					there += len(latencies)
				}
				require.Len(t, fake.kvs, there)
				require.Equal(t, there, callers[0].keysThere())
				require.Contains(t, fake.kvs, KeyName(there-1), "keys are created in order")
			})
		}
	}
}

func TestGrowingKeyDistributionFavorsTheNewestKeys(t *testing.T) {
	t.Parallel()
	_, callers := newSpreadCallers(t, spreadGrowing, 1000, 2)
	for range 500 {
		require.NoError(t, PutOp(t.Context(), callers[0]))
	}
	created := 0
	for range 1000 {
		if callers[1].AnyKey() >= KeyName(1000) {
			created++
		}
	}
	require.Greater(t, created, 800)
}
