package flotilla_test

import (
	"context"
	"errors"
	"fmt"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// Only one worker writes the report at a time. Its writes are rejected after it loses the lock.
func ExampleLocks_Acquire() {
	ctx, ns := context.Background(), wholeNamespace("lock")
	lock, err := ns.Locks.Acquire(ctx, "reports", nil)
	if err != nil {
		fmt.Println(err)
		return
	}
	_, err = ns.Locks.TryAcquire(ctx, "reports", nil)
	fmt.Println("a worker that does not wait finds it held:", errors.Is(err, flotilla.ErrLockHeld))

	fenced := &flotilla.PutOptions{Fence: lock.Fence()}
	if _, err := ns.KV.Put(ctx, "reports/today", []byte("done"), fenced); err != nil {
		fmt.Println(err)
		return
	}
	if err := lock.Release(ctx); err != nil {
		fmt.Println(err)
		return
	}
	_, err = ns.KV.Put(ctx, "reports/today", []byte("done twice"), fenced)
	fmt.Println("refused after it:", errors.Is(err, flotilla.ErrFencingTokenStale))
	// Output:
	// a worker that does not wait finds it held: true
	// refused after it: true
}

// Only one scheduler runs at a time, and another takes over when it stops.
func ExampleElections_Lead() {
	ctx, ns := context.Background(), wholeNamespace("lead")
	err := ns.Elections.Lead(ctx, "scheduler", []byte("10.0.0.7:80"), nil, func(ctx context.Context, l *flotilla.Leadership) error {
		leader, err := ns.Elections.Leader(ctx, "scheduler")
		if err != nil {
			return err
		}
		fmt.Printf("%s leads\n", leader.Value)
		_, err = ns.KV.Put(ctx, "schedule", []byte("today"), &flotilla.PutOptions{Fence: l.Fence()})
		return err
	})
	fmt.Println("resigned:", err == nil)
	// Output:
	// 10.0.0.7:80 leads
	// resigned: true
}
