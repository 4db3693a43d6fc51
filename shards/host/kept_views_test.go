package host

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/store"
)

func TestCachedStoreViewsAreNeverStale(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		k := &keptViews{}
		opened := func() *View { return &View{rows: new(store.View), at: k.changes.Load(), opened: shards.Now()} }
		require.False(t, k.keep(opened()), "a rarely read shard caches no view")
		kept := opened()
		require.True(t, k.keep(kept))
		require.Same(t, kept, k.take())
		require.Nil(t, k.take(), "a view has only one reader at a time")

		require.True(t, k.keep(kept))
		k.changes.Add(1) // an odd count means that a change of the shard's state is in progress
		require.Nil(t, k.take())
		during := opened()
		require.False(t, k.keep(during))
		k.changes.Add(1)
		require.False(t, k.keep(during), "the view may show the state from before the change")
		require.False(t, k.keep(kept))

		kept = opened()
		require.True(t, k.keep(kept))
		time.Sleep(viewKeptFor + 1) //nolint:forbidigo // this sleeps on the fake clock of the synctest bubble
		require.Nil(t, k.take(), "an old view is released, because it pins disk space")
	})
}
