package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

// TestTransactionsAreAtomicAcrossCrashes kills a node during transactions that each acknowledge a message, release a lock, write a key, change a
// schedule and send the next message. There must always be exactly one message, consistent with the other state. The node is a
// real process, so that a kill can interrupt a write.
func TestTransactionsAreAtomicAcrossCrashes(t *testing.T) {
	t.Parallel()
	rounds := 3
	if process.Slow() {
		rounds = 60
	}
	random := rand.New(rand.NewPCG(process.Seed(t), 0))
	node := process.Dev(t)
	ns := node.Client(t).Namespace(node.Info.Namespace)
	_, err := ns.Queue("relay").Send(t.Context(), []byte("0"), nil)
	require.NoError(t, err)
	last := 0
	for round := range rounds {
		working, stop := context.WithCancel(context.WithoutCancel(t.Context()))
		t.Cleanup(stop)
		var workers sync.WaitGroup
		for range 4 {
			own := node.Client(t).Namespace(node.Info.Namespace)
			workers.Go(func() {
				for working.Err() == nil {
					passOn(working, own)
				}
			})
		}
		require.Eventually(t, func() bool {
			_, err := ns.KV.Get(t.Context(), fmt.Sprint("step/", last+1), nil)
			return err == nil
		}, 2*outageMax, 10*time.Millisecond, "no transaction was committed")
		moment(random, 100*time.Millisecond, time.Second)
		node.Kill(t)
		node.Start(t)
		moment(random, 0, 200*time.Millisecond)
		stop()
		workers.Wait()

		before := last
		last = requireTogether(t, ns)
		t.Logf("round %d: the message was passed on %d times", round, last)
		require.Greater(t, last, before)
	}
}

// passOn receives the message and acquires the lock, and then commits the transaction that advances to the next step. It ignores errors,
// because workers compete and the node may be down.
func passOn(ctx context.Context, ns *flotilla.Namespace) {
	got, err := ns.Queue("relay").Receive(ctx, &flotilla.ReceiveOptions{Visibility: 300 * time.Millisecond})
	if err != nil {
		return
	}
	lock, err := ns.Locks.TryAcquire(ctx, "turn", &flotilla.AcquireOptions{TTL: 2 * time.Second})
	if err != nil {
		return
	}
	defer func() { _ = lock.Release(context.WithoutCancel(ctx)) }() // in case the transaction did not release it
	n, _ := strconv.Atoi(string(got[0].Body))
	next := strconv.Itoa(n + 1)
	// The call is not cancelled, so that it cannot take effect during the final check.
	_, _ = ns.KV.Txn(context.WithoutCancel(ctx), flotilla.Txn{Then: []flotilla.Op{
		flotilla.OpPut("step/"+next, []byte(next), &flotilla.PutOptions{IfAbsent: true}), flotilla.OpSend("relay", []byte(next), nil),
		flotilla.OpAck(got[0]), flotilla.OpReleaseLock(lock),
		flotilla.OpPutSchedule(flotilla.Schedule{Name: "later", Queue: "later", Every: 365 * 24 * time.Hour, Body: []byte(next)}),
	}})
}

// requireTogether checks that the queue, the keys and the schedule are at the same step, and returns that step.
func requireTogether(t *testing.T, ns *flotilla.Namespace) int {
	t.Helper()
	keys := 0
	for _, err := range ns.KV.Range(t.Context(), flotilla.Prefix("step/"), nil) {
		require.NoError(t, err)
		keys++
	}
	var got []*flotilla.Message
	require.Eventually(t, func() bool { // the message may still be in flight
		var err error
		got, err = ns.Queue("relay").TryReceive(t.Context(), &flotilla.ReceiveOptions{Max: 9, Visibility: time.Millisecond})
		return err == nil && len(got) > 0
	}, outageMax, 10*time.Millisecond, "the message is lost")
	require.Len(t, got, 1, "there is one message")
	require.Equal(t, strconv.Itoa(keys), string(got[0].Body), "it was passed on once for each key")
	later, err := ns.Schedules.Get(t.Context(), "later", 1)
	if keys > 0 || !errors.Is(err, flotilla.ErrScheduleNotFound) {
		require.NoError(t, err)
		require.Equal(t, fmt.Sprint(keys), string(later.Body))
	}
	info, err := ns.Queue("relay").Info(t.Context())
	require.NoError(t, err)
	require.Equal(t, 1, info.Ready+info.InFlight+info.Delayed)
	return keys
}
