package worstcase

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

const (
	// writeInterval is the quiet tenant's pause between two writes, and lockTTL is the TTL of the lock that it holds.
	writeInterval = 5 * time.Millisecond
	lockTTL       = 5 * time.Second
	// waitingTime is how long the quiet tenant waits for a lock or a message before the lock is released or the message is due.
	waitingTime = 20 * time.Millisecond
)

// experience is what the quiet tenant saw during a step.
type experience struct {
	// LongestWait is the longest latency of its writes.
	LongestWait time.Duration `json:"longest_wait_ns"`
	// LongestHandover is the longest time from the start of a lock's release until its waiter had it.
	LongestHandover time.Duration `json:"longest_handover_ns"`
	// LatestMessage is the longest time from a message's due time until it was received.
	LatestMessage time.Duration `json:"latest_message_ns"`
	Failed        int           `json:"failed_calls"`
	LockLost      bool          `json:"lock_lost"`
}

// A neighbor is the quiet tenant. It has two clients, so that a lock can pass from one to the other.
type neighbor struct{ first, second *flotilla.Namespace }

// during runs a function while the neighbor holds a lock, writes, hands another lock over and receives delayed messages.
func (n neighbor) during(ctx context.Context, do func() error) (e experience, err error) {
	lock, err := n.first.Locks.Acquire(ctx, "lock", &flotilla.AcquireOptions{TTL: lockTTL})
	if err != nil {
		return e, err
	}
	running, stop := context.WithCancel(ctx)
	var probes sync.WaitGroup
	var mu sync.Mutex
	var failure error
	repeat := func(longest *time.Duration, probe func(context.Context) (time.Duration, error)) {
		probes.Go(func() {
			for harness.Wait(running, writeInterval) == nil {
				took, err := probe(ctx)
				*longest = max(*longest, took)
				if err != nil {
					mu.Lock()
					e.Failed, failure = e.Failed+1, fmt.Errorf("a call of the quiet tenant: %w", err)
					mu.Unlock()
				}
			}
		})
	}
	repeat(&e.LongestWait, n.write)
	repeat(&e.LongestHandover, n.handOver)
	repeat(&e.LatestMessage, n.receiveWhenDue)
	err = do()
	stop()
	probes.Wait()
	e.LockLost = lock.Err() != nil
	return e, errors.Join(err, failure, lock.Err(), lock.Release(ctx))
}

func (n neighbor) write(ctx context.Context) (time.Duration, error) {
	sent := time.Now()
	_, err := n.first.KV.Put(ctx, "key", nil, nil)
	return time.Since(sent), err
}

func (n neighbor) handOver(ctx context.Context) (time.Duration, error) {
	held, err := n.first.Locks.Acquire(ctx, "handover", nil)
	if err != nil {
		return 0, err
	}
	var released time.Time
	done := make(chan error, 1)
	time.AfterFunc(waitingTime, func() {
		released = time.Now()
		done <- held.Release(ctx)
	})
	next, err := n.second.Locks.Acquire(ctx, "handover", nil)
	acquired := time.Now()
	if err := errors.Join(err, <-done); err != nil {
		return 0, err
	}
	return acquired.Sub(released), next.Release(ctx)
}

func (n neighbor) receiveWhenDue(ctx context.Context) (time.Duration, error) {
	due := time.Now().Add(waitingTime)
	if _, err := n.first.Queue("q").Send(ctx, nil, &flotilla.SendOptions{At: due}); err != nil {
		return 0, err
	}
	// A slow send is a slow write, which is measured separately.
	if sent := time.Now(); sent.After(due) {
		due = sent
	}
	messages, err := n.first.Queue("q").Receive(ctx, nil)
	if err != nil {
		return 0, err
	}
	return time.Since(due), messages[0].Ack(ctx)
}
