package watching

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
)

// If the lookup of a moved namespace fails because the catalog is unreachable, the next call of FindAgain repeats the lookup. Both
// lookups must pass the shard that the namespace has left.
func TestNamespaceLookupIsRetried(t *testing.T) {
	t.Parallel()
	down, asked := errors.New("the catalog cannot be reached"), []shards.ShardID(nil)
	p := Place{Shard: 2, Find: func(_ context.Context, left shards.ShardID) (shards.ShardID, error) {
		if asked = append(asked, left); len(asked) == 1 {
			return 0, down
		}
		return 3, nil
	}}
	require.NoError(t, p.FindAgain(t.Context()), "it has not moved")
	require.True(t, p.Leaves(&machine.WrongEpochError{}))
	require.ErrorIs(t, p.FindAgain(t.Context()), down)
	require.NoError(t, p.FindAgain(t.Context()))
	require.Equal(t, []shards.ShardID{2, 2}, asked)
	require.EqualValues(t, 3, p.Shard)
}
