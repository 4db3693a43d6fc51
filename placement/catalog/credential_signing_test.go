package catalog_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tenancy"
)

func TestSigningKeys(t *testing.T) {
	t.Parallel()
	c, clock := newTimed(t)
	ctx := t.Context()
	signing := func() string {
		t.Helper()
		key, err := c.SigningKey(ctx)
		require.NoError(t, err)
		found, err := c.TokenKey(ctx, key.ID)
		require.NoError(t, err)
		require.Equal(t, key.Private, found.Private)
		return key.ID
	}
	told := func(ids ...string) {
		t.Helper()
		list, err := c.TokenKeys(ctx)
		require.NoError(t, err)
		require.Len(t, list, len(ids))
		for i, id := range ids {
			require.Equal(t, id, list[i].ID)
		}
	}
	const day = 24 * time.Hour
	first := signing()
	told(first)
	clock.move(7*day - time.Millisecond)
	require.Equal(t, first, signing())
	told(first)
	clock.move(time.Millisecond)
	require.Equal(t, first, signing())
	list, err := c.TokenKeys(ctx)
	require.NoError(t, err)
	second := list[0].ID
	told(second, first)
	clock.move(day - time.Millisecond)
	require.Equal(t, first, signing(), "the next key is published for a day before it signs tokens")
	clock.move(time.Millisecond)
	require.Equal(t, second, signing())
	told(second, first) // tokens signed by the first key are still valid

	clock.move(30 * day) // no token is requested during this time
	require.Equal(t, second, signing())
	_, err = c.TokenKey(ctx, first)
	require.ErrorIs(t, err, tenancy.ErrUnauthenticated)
	clock.move(day)
	third := signing()
	require.NotEqual(t, second, third)
	told(third, second)
}

// Concurrent callers may each generate the cluster's first signing key, but afterwards they all use the same key.
func TestConcurrentCallersAgreeOnTheSigningKey(t *testing.T) {
	t.Parallel()
	catalogs := startCatalogs(t, 3, 2)
	ask := func() map[string]bool {
		ids := make(chan string, len(catalogs))
		for _, c := range catalogs {
			go func() {
				key, err := c.SigningKey(context.WithoutCancel(t.Context()))
				if err != nil {
					ids <- err.Error()
					return
				}
				ids <- key.ID
			}()
		}
		found := make(map[string]bool)
		for range catalogs {
			found[<-ids] = true
		}
		return found
	}
	ask()
	require.Len(t, ask(), 1)
}
