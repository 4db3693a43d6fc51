package machine

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSteadyLoadReusesTheSpaceOfExpiredEntries(t *testing.T) {
	t.Parallel()
	const live = 10_000
	var entries keptEntries
	for index := range uint64(5 * live) {
		entries.push(keptEntry{index: index, stored: 1, kept: 1})
		if index >= live {
			require.Equal(t, index-live, entries.oldest().index)
			entries.remove(entries.find(index - live))
		}
	}
	require.Less(t, cap(entries.all), live*7/4)
}
