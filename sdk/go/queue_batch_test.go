package flotilla

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// If only one caller is using a batcher, the caller sends the request itself, which takes a slot under the concurrency limit. Canceling
// that caller must free the slot, and must not fail the items that are queued behind its request.
func TestCanceledCallerFreesItsConcurrencySlotInTheBatcher(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client, err := New(Config{URL: "http://127.0.0.1:1", APIKey: "flk_test"})
		require.NoError(t, err)
		defer client.Close()
		sizes, respond, errs := make(chan int, 10), make(chan struct{}), make(chan error, 10)
		g := &batcher[*acking]{client: client, bytesMax: 100, run: func(ctx context.Context, all []*acking) {
			sizes <- len(all)
			select {
			case <-respond:
			case <-ctx.Done():
			}
			for _, one := range all {
				one.err = ctx.Err()
				close(one.done)
			}
		}}
		call := func(ctx context.Context) {
			go func() {
				one := &acking{done: make(chan struct{})}
				if err := g.do(ctx, time.Now().Add(time.Hour), one, 1, one.done); err != nil {
					t.Error(err)
				}
				errs <- one.err
			}()
			synctest.Wait()
		}
		call(t.Context())
		respond <- struct{}{}
		require.NoError(t, <-errs)
		synctest.Wait()

		alone, cancel := context.WithCancel(t.Context())
		call(alone)
		for range 4 {
			call(t.Context())
		}
		cancel()
		require.ErrorIs(t, <-errs, context.Canceled)
		require.Equal(t, []int{1, 1, 1, 3}, []int{<-sizes, <-sizes, <-sizes, <-sizes})
		close(respond)
		for range 4 {
			require.NoError(t, <-errs)
		}
		synctest.Wait()
		require.Zero(t, g.running)
	})
}
