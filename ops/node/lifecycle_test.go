package node

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

var errBroken = errors.New("broken")

// traced returns node components (of type part) that append to the given slice when they start and stop.
func traced(trace *[]string, names ...string) []part {
	var parts []part
	for _, name := range names {
		parts = append(parts, part{name, func(context.Context) (func() error, error) {
			*trace = append(*trace, "+"+name)
			return func() error {
				*trace = append(*trace, "-"+name)
				return nil
			}, nil
		}})
	}
	return parts
}

func isReady(context.Context) error { return nil }

func TestComponentsStopInReverseOrder(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		var trace []string
		var l lifecycle
		require.NoError(t, l.run(ctx, traced(&trace, "a", "b"), func(context.Context) error {
			trace = append(trace, "ready")
			stop()
			return nil
		}))
		require.Equal(t, []string{"+a", "+b", "ready", "-b", "-a"}, trace)
	})
}

func TestFailedStartIsRolledBack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var trace []string
		var l lifecycle
		parts := append(traced(&trace, "a"), part{"b", func(context.Context) (func() error, error) { return nil, errBroken }})
		require.ErrorIs(t, l.run(t.Context(), parts, isReady), errBroken)
		require.ErrorIs(t, l.run(t.Context(), parts[:1], func(context.Context) error { return errBroken }), errBroken)
		require.Equal(t, []string{"+a", "-a", "+a", "-a"}, trace)
	})
}

// A failed component stops the node. This also holds during startup, when another component may be waiting for the failed component.
func TestFailedComponentStopsTheNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var trace []string
		var l lifecycle
		require.ErrorIs(t, l.run(t.Context(), traced(&trace, "a"), func(context.Context) error {
			l.fail(errBroken)
			l.fail(errors.New("what follows from it"))
			return nil
		}), errBroken)
		waits := part{"b", func(ctx context.Context) (func() error, error) {
			l.fail(errBroken)
			<-ctx.Done()
			return nil, ctx.Err()
		}}
		require.EqualError(t, l.run(t.Context(), append(traced(&trace, "a"), waits), isReady), errBroken.Error())
		require.Equal(t, []string{"+a", "-a", "+a", "-a"}, trace)
	})
}

// If a component hangs while starting or stopping, shutdown gives up after the stopMax timeout and reports which component hung. The node
// thus exits before a container runtime would kill it.
func TestHungComponentDoesNotBlockShutdown(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name, doing string
		hangs       func(release <-chan struct{}) part
	}{
		{"at the stop", "stopping the disk", func(release <-chan struct{}) part {
			return part{"the disk", func(context.Context) (func() error, error) {
				return func() error {
					<-release
					return nil
				}, nil
			}}
		}},
		{"at the start", "starting the disk", func(release <-chan struct{}) part {
			return part{"the disk", func(context.Context) (func() error, error) {
				<-release
				return noStop, nil
			}}
		}},
	} {
		synctest.Test(t, func(t *testing.T) {
			release := make(chan struct{})
			defer close(release)
			ctx, stop := context.WithCancel(t.Context())
			time.AfterFunc(time.Minute, stop)
			began := time.Now()
			var l lifecycle
			err := l.run(ctx, []part{test.hangs(release)}, isReady)
			var hung *HungError
			require.ErrorAs(t, err, &hung, test.name)
			require.Equal(t, test.doing, hung.Doing)
			require.Equal(t, time.Minute+stopMax, time.Since(began), test.name)
		})
	}
}

// Each shutdown step has a later deadline than the previous step, and the last deadline is below Docker's grace period of ten seconds.
func TestShutdownStepsLeaveTimeForLaterSteps(t *testing.T) {
	t.Parallel()
	steps := []time.Duration{0, drainDeadline, clientsDeadline, peersDeadline, shardsDeadline, stopMax}
	for i, by := range steps[1:] {
		require.Greater(t, by, steps[i])
	}
	require.Less(t, stopMax, 9*time.Second, "there must be time left to flush the log")
}

func TestKilledNodeSkipsGracefulShutdown(t *testing.T) {
	t.Parallel()
	for cause, takes := range map[error]time.Duration{ErrKilled: 0, context.Canceled: clientsDeadline} {
		synctest.Test(t, func(t *testing.T) {
			ctx, stop := context.WithCancelCause(t.Context())
			var l lifecycle
			patient := part{"patient", func(ctx context.Context) (func() error, error) {
				return func() error {
					ctx, cancel := l.stopContext(ctx, clientsDeadline)
					defer cancel()
					<-ctx.Done()
					return nil
				}, nil
			}}
			began := time.Now()
			require.NoError(t, l.run(ctx, []part{patient}, func(context.Context) error {
				stop(cause)
				return nil
			}))
			require.Equal(t, takes, time.Since(began), cause)
		})
	}
}
