package backup

import (
	"context"
	"errors"
	"net"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
)

// Transient errors are retried. A call fails immediately if it is rejected, or if the cluster was never reachable.
func TestTransientErrorsAreRetried(t *testing.T) {
	t.Parallel()
	refused := connect.NewError(connect.CodeFailedPrecondition, errors.New("refused"))
	cut := connect.NewError(connect.CodeCanceled, &net.OpError{Op: "read", Err: errors.New("connection reset")})
	nobody := connect.NewError(connect.CodeUnavailable, &net.OpError{Op: "dial", Err: errors.New("connection refused")})
	reset := connect.NewError(connect.CodeUnavailable, &net.OpError{Op: "dial", Err: os.NewSyscallError("connect", syscall.ECONNRESET)})
	for name, tt := range map[string]struct {
		answers []error
		want    error
	}{
		"answered":               {answers: []error{nil}},
		"cut off":                {answers: []error{cut, nobody, nil}},
		"reset on connect":       {answers: []error{reset, nobody, nil}},
		"refused":                {answers: []error{refused}, want: refused},
		"rejected after a retry": {answers: []error{cut, refused}, want: refused},
		"nobody is there":        {answers: []error{nobody}, want: nobody},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			calls := 0
			_, err := retry(t.Context(), &Copier{}, func(context.Context, *int) (*int, error) {
				calls++
				return nil, tt.answers[calls-1]
			}, nil)
			require.ErrorIs(t, err, tt.want)
			require.Len(t, tt.answers, calls)
		})
	}
}

// A call to a hung node times out quickly. Each retry has a longer timeout, so that a large part of a backup can still be read. Retries
// stop once the duration retryFor has passed.
func TestBackupsFailOverFromHungNodes(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		hang    int
		takes   time.Duration
		ends    time.Duration
		refused bool
	}{
		"a node hangs":    {hang: 1, takes: time.Second, ends: 12 * time.Second},
		"two nodes hang":  {hang: 2, takes: 24 * time.Second, ends: retryFor},
		"all nodes hang":  {hang: 100, ends: retryFor, refused: true},
		"a part is large": {takes: 24 * time.Second, ends: retryFor},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				began, calls := time.Now(), 0
				_, err := retry(t.Context(), &Copier{}, func(ctx context.Context, _ *int) (*int, error) {
					takes := tt.takes
					if calls++; calls <= tt.hang {
						takes = time.Hour
					}
					select {
					case <-time.After(takes):
						return nil, nil //nolint:nilnil // the result is unused
					case <-ctx.Done():
						return nil, connect.NewError(connect.CodeDeadlineExceeded, ctx.Err())
					}
				}, nil)
				require.Equal(t, tt.refused, err != nil, "%v", err)
				require.LessOrEqual(t, time.Since(began), tt.ends)
			})
		})
	}
}
