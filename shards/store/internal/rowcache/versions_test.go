package rowcache

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCacheTracksALimitedNumberOfDroppedNamespaces(t *testing.T) {
	t.Parallel()
	var s Shard
	for i := range DroppedMax + 1 {
		s.Drop(Namespace{byte(i), byte(i >> 8)})
		require.LessOrEqual(t, len(*s.dropped.Load()), DroppedMax)
	}
}
