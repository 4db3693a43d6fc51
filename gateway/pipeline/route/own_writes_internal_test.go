package route

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tenancy"
)

func TestLastWriteIsRememberedForEachRecentlyWrittenNamespace(t *testing.T) {
	t.Parallel()
	var w ownWrites
	for id := range tenancy.NamespaceID(5 * ownNamespacesMax) {
		w.record(id, 9)
		w.record(id, 8) // concurrent writes complete in any order
		require.EqualValues(t, 9, w.last(id-min(id, ownNamespacesMax)))
		require.LessOrEqual(t, len(w.recent)+len(w.older), 2*ownNamespacesMax)
	}
}
