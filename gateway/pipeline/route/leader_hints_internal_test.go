package route

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tenancy"
)

// A cache of recently sent leader hints limits how often a hint is repeated. When that cache is full, each new namespace evicts just one
// entry, so that the hints for the other namespaces stay rate-limited.
func TestNewNamespaceEvictsOnlyOneEntryFromTheLeaderHintCache(t *testing.T) {
	t.Parallel()
	var led leaderHints
	now := time.Unix(1000, 0)
	for ns := range tenancy.NamespaceID(2 * leaderHintsMax) {
		require.True(t, led.isNews(ns, "n2", now))
		require.False(t, led.isNews(ns, "n2", now.Add(leaderHintInterval-1)))
		require.Len(t, led, min(int(ns)+1, leaderHintsMax))
	}
}
