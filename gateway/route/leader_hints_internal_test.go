package route

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tenancy"
)

// When the cache is full, each new namespace evicts one entry. The other entries are kept, so their leader hints stay
// rate-limited.
func TestNewNamespaceEvictsOneHintEntry(t *testing.T) {
	t.Parallel()
	var led leaderHints
	now := time.Unix(1000, 0)
	for ns := range tenancy.NamespaceID(2 * leaderHintsMax) {
		require.True(t, led.isNews(ns, "n2", now))
		require.False(t, led.isNews(ns, "n2", now.Add(leaderHintInterval-1)))
		require.Len(t, led, min(int(ns)+1, leaderHintsMax))
	}
}
