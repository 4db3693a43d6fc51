package watch_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// If a client keeps sending requests of any kind without reading the responses, the stream stops accepting requests after a few.
func TestUnreadResponsesBlockRequests(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name string
		ask  func(c *client, n int)
	}{
		{"creates", func(c *client, _ int) { c.create(keySpec("a")) }},
		{"creates that are refused", func(c *client, _ int) { c.Refuse(0, tenancy.ErrPermissionDenied) }},
		{"cancellations of unknown watches", func(c *client, n int) { c.Cancel(int64(n) + 1) }},
		{"progress requests for unknown watches", func(c *client, n int) { c.Progress(int64(n) + 1) }},
		{"stream-wide progress requests without watches", func(c *client, _ int) { c.ProgressAll() }},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newClient(t, newShard(t, watch.Config{}), watch.StreamConfig{})
				ctx, cancel := context.WithCancelCause(t.Context())
				asked, ended := 0, make(chan error, 1)
				go func() {
					for {
						if err := c.Room(ctx); err != nil {
							ended <- err
							return
						}

						test.ask(c, asked)
						asked++
					}
				}()
				synctest.Wait()
				require.Equal(t, 16, asked)

				answers, err := c.Next(ctx, nil)
				require.NoError(t, err)
				require.Len(t, answers, 16)
				synctest.Wait()
				require.Equal(t, 32, asked, "the stream accepts requests again once its responses are read")
				gone := errors.New("the caller left")
				cancel(gone)
				require.ErrorIs(t, <-ended, gone)
			})
		})
	}
}

// Requests on a stream that has ended get no response and do not block.
func TestEndedStreamIgnoresRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newClient(t, newShard(t, watch.Config{}), watch.StreamConfig{})
		why := errors.New("stopping")
		asked := make(chan struct{})
		go func() {
			defer close(asked)

			for range 100 {
				if c.Room(t.Context()) != nil {
					return
				}
				c.Refuse(0, tenancy.ErrPermissionDenied)
				c.Cancel(1)
				c.ProgressAll()
			}
		}()

		synctest.Wait()
		c.End(why)
		<-asked
		answers, err := c.Next(t.Context(), nil)
		require.NoError(t, err)
		require.Less(t, len(answers), 20)

		_, err = c.Next(t.Context(), nil)
		require.ErrorIs(t, err, why)
	})
}
