package intercept

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// A blocking call's timeout is extended by its wait time.
func TestWaitTimeExtendsTheDeadline(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		chain := &interceptor{timeout: retry.TimeoutDefault, middleware: NewMiddleware(Config{
			Authenticator: f.Authenticator, Metrics: NewMetrics(prometheus.NewRegistry()), Log: slog.New(slog.DiscardHandler),
		})}
		for _, tt := range []struct{ wait, own, want time.Duration }{
			{want: 10 * time.Second},
			{own: time.Hour, want: time.Minute},
			{wait: 30 * time.Second, want: 40 * time.Second},
			{wait: 30 * time.Second, own: 5 * time.Second, want: 5 * time.Second},
			{wait: time.Hour, own: 2 * time.Hour, want: time.Hour + time.Minute},
			{wait: 24 * time.Hour, own: 25 * time.Hour, want: time.Hour + time.Minute},
			{wait: -time.Hour, want: 10 * time.Second},
		} {
			ctx := t.Context()
			if tt.own > 0 {
				limited, cancel := context.WithTimeout(ctx, tt.own)
				defer cancel()
				ctx = limited
			}
			called := chain.WrapUnary(func(ctx context.Context, _ connect.AnyRequest) (connect.AnyResponse, error) {
				until, ok := ctx.Deadline()
				require.True(t, ok)
				require.Equal(t, tt.want, time.Until(until), "%+v", tt)
				return connect.NewResponse(&flotillav1.AwaitLockResponse{}), nil
			})
			request := connect.NewRequest(&flotillav1.AwaitLockRequest{Wait: durationpb.New(tt.wait)})
			request.Header().Set("Authorization", "Bearer "+f.text)
			_, err := called(ctx, request)
			require.NoError(t, err)
		}
	})
}
