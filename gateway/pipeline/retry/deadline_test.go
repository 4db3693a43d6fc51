package retry_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
)

type contextKey struct{}

// The context that the Within function returns behaves like a standard deadline context, whether or not its Done method has been called.
func TestWithinFunctionBehavesLikeAStandardDeadlineContext(t *testing.T) {
	t.Parallel()
	why := errors.New("why")
	for name, wait := range map[string]bool{"nobody waits": false, "somebody waits": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				parent, leave := context.WithCancelCause(context.WithValue(t.Context(), contextKey{}, "value"))
				defer leave(nil)
				within := func() (ctx, child context.Context, cancel context.CancelFunc) {
					ctx, cancel = retry.Within(parent, time.Second)
					deadline, ok := ctx.Deadline()
					require.True(t, ok)
					require.Equal(t, time.Now().Add(time.Second), deadline)
					require.NoError(t, ctx.Err())
					if wait {
						require.NotNil(t, ctx.Done())
						var end context.CancelFunc
						child, end = context.WithCancel(ctx)
						t.Cleanup(end)
					}
					require.Equal(t, "value", ctx.Value(contextKey{}))
					return ctx, child, cancel
				}
				requireEnd := func(ctx, child context.Context, err, cause error) {
					synctest.Wait()
					require.ErrorIs(t, ctx.Err(), err)
					require.ErrorIs(t, context.Cause(ctx), cause)
					<-ctx.Done()
					if child != nil {
						<-child.Done()
						require.ErrorIs(t, context.Cause(child), cause)
					}
				}

				ctx, child, cancel := within()
				cancel()
				requireEnd(ctx, child, context.Canceled, context.Canceled)

				ctx, child, cancel = within()
				time.Sleep(time.Second) //nolint:forbidigo // the bubble's time
				requireEnd(ctx, child, context.DeadlineExceeded, context.DeadlineExceeded)
				cancel()
				require.ErrorIs(t, ctx.Err(), context.DeadlineExceeded, "canceling an expired context does not change its error")

				ctx, child, cancel = within()
				cancel()
				time.Sleep(time.Second) //nolint:forbidigo // the bubble's time
				requireEnd(ctx, child, context.Canceled, context.Canceled)

				ctx, child, cancel = within()
				leave(why)
				requireEnd(ctx, child, context.Canceled, why)
				cancel()
			})
		})
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	same, end := retry.Within(ctx, time.Second)
	end()
	require.Equal(t, ctx, same, "a context that already has a deadline is returned unchanged")
	require.NoError(t, same.Err())
}
