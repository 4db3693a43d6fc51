package flotilla_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// The workers of a work group detect that they have lost their partitions, and rejoin without waiting for their leases to expire.
func TestWorkersDetectLostPartitions(t *testing.T) {
	t.Parallel()
	ns := wholeNamespace("workers-lose")
	takeAway := []func() error{
		func() error {
			_, err := ns.WorkGroups.Delete(t.Context(), "indexers")
			return err
		},
		func() error {
			for id, err := range ns.Leases.List(t.Context()) {
				if err != nil {
					return err
				}
				if _, err := ns.Leases.Revoke(t.Context(), id); err != nil {
					return err
				}
			}
			return nil
		},
	}
	working, stop := context.WithCancel(t.Context())
	defer stop()
	lost := 0
	opts := &flotilla.WorkOptions{Partitions: 1, TTL: 10 * time.Minute}
	err := ns.WorkGroups.Run(working, "indexers", opts, func(ctx context.Context, _ *flotilla.Partition) error {
		if lost == len(takeAway) {
			stop()
			return nil
		}
		if err := takeAway[lost](); err != nil {
			return err
		}
		<-ctx.Done()
		lost++
		return nil
	})
	require.NoError(t, err)
	require.Equal(t, len(takeAway), lost)
}

// If the handler of a work group partition fails, that partition is retried with backoff. The other partitions are not affected.
func TestPartitionIsRetriedAfterItsHandlerFails(t *testing.T) {
	t.Parallel()
	ns := wholeNamespace("one-fails")
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var mu sync.Mutex
	begun, rested, told := make(map[int]int), []int(nil), []string(nil)
	require.NoError(t, ns.WorkGroups.Run(ctx, "indexers", &flotilla.WorkOptions{
		Partitions: 4,
		Backoff: func(failures int) time.Duration {
			mu.Lock()
			defer mu.Unlock()
			rested = append(rested, failures)
			return time.Millisecond
		},
		OnError: func(p *flotilla.Partition, err error) {
			mu.Lock()
			defer mu.Unlock()
			told = append(told, fmt.Sprint(p.Number, " ", err))
		},
	}, func(ctx context.Context, p *flotilla.Partition) error {
		mu.Lock()
		begun[p.Number]++
		times, all := begun[p.Number], len(begun) == 4
		mu.Unlock()
		switch {
		case p.Number != 2:
		case times == 1:
			panic("no")
		case times < 4 || !all:
			return errors.New("broken")
		default:
			stop()
		}
		<-ctx.Done()
		return errors.New("it was to end")
	}))
	require.Equal(t, []int{1, 1, 1}, []int{begun[0], begun[1], begun[3]})
	require.GreaterOrEqual(t, begun[2], 4)
	require.Equal(t, []string{"2 the handler panicked: no", "2 broken"}, told[:2])
	require.Len(t, told, begun[2]-1)
	require.Equal(t, []int{1, 2, 3}, rested[:3])
}

// Without OnError, each failure is logged once.
func TestPartitionFailuresAreLogged(t *testing.T) { //nolint:paralleltest // the test replaces the default logger
	var logged bytes.Buffer
	before := slog.Default()                                     //nolint:forbidigo // the test checks the default logger's output
	defer slog.SetDefault(before)                                //nolint:forbidigo // restores the default logger
	slog.SetDefault(slog.New(slog.NewTextHandler(&logged, nil))) //nolint:forbidigo // captures the default logger's output
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	failures := 0
	require.NoError(t, wholeNamespace("failures-logged").WorkGroups.Run(ctx, "indexers", &flotilla.WorkOptions{
		Partitions: 1, Backoff: func(int) time.Duration { return time.Millisecond },
	}, func(context.Context, *flotilla.Partition) error {
		if failures == 2 {
			stop()
			return nil
		}
		failures++
		return fmt.Errorf("broken %d", failures)
	}))
	require.Regexp(t, `^.* level=ERROR .* group=indexers partition=0 error="broken 1"\n.* level=ERROR .* group=indexers partition=0 error="broken 2"\n$`, logged.String())
}
