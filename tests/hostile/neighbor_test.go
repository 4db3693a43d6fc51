package hostile

import (
	"context"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// roundInterval keeps the neighbor within the free plan's request rate.
const roundInterval = 100 * time.Millisecond

// A neighbor is the quiet tenant. It holds a lock, and makes a few small calls per round. Its client never retries by itself, so that
// each failure shows.
type neighbor struct {
	*flotilla.Namespace
	lock  *flotilla.Lock
	stop  func()
	done  chan struct{}
	// These fields belong to the goroutine that runs the rounds, until done is closed.
	rounds  int
	longest time.Duration
	err     error
}

func startNeighbor(t *testing.T, url, key string) *neighbor {
	t.Helper()
	client, err := flotilla.New(flotilla.Config{URL: url, APIKey: key, AttemptsMax: 1})
	require.NoError(t, err)
	t.Cleanup(func() { _ = client.Close() })
	n := &neighbor{Namespace: client.Namespace("default"), done: make(chan struct{})}
	n.lock, err = n.Locks.Acquire(t.Context(), "held", &flotilla.AcquireOptions{TTL: 5 * time.Second})
	require.NoError(t, err)
	running, stop := context.WithCancel(t.Context())
	n.stop = stop
	go func() {
		defer close(n.done)
		for ; n.err == nil && sleep(running, roundInterval); n.rounds++ {
			n.err = n.round(t.Context())
		}
	}()
	return n
}

func (n *neighbor) round(ctx context.Context) error {
	var message *flotilla.Message
	for _, call := range []struct {
		name string
		do   func() error
	}{
		{"add", func() error { return n.add(ctx, n.rounds) }},
		{"retry of an earlier add", func() error { return n.add(ctx, n.rounds/2) }},
		{"get", func() error {
			kv, err := n.KV.Get(ctx, "counter", nil)
			if err == nil && string(kv.Value) != strconv.Itoa(n.rounds+1) {
				return fmt.Errorf("the counter is %s after %d different request IDs", kv.Value, n.rounds+1)
			}
			return err
		}},
		{"send", func() error {
			_, err := n.Queue("q").Send(ctx, []byte("job"), &flotilla.SendOptions{Delay: time.Millisecond})
			return err
		}},
		{"receive", func() error {
			soon, cancel := context.WithTimeout(ctx, 10*time.Second)
			defer cancel()
			messages, err := n.Queue("q").Receive(soon, nil)
			if err == nil {
				message = messages[0]
			}
			return err
		}},
		{"ack", func() error { return message.Ack(ctx) }},
	} {
		began := time.Now()
		if err := call.do(); err != nil {
			return fmt.Errorf("%s in round %d, after %s: %w", call.name, n.rounds, time.Since(began), err)
		}
		n.longest = max(n.longest, time.Since(began))
	}
	return nil
}

// add increments the counter, unless the request of that round has already been applied.
func (n *neighbor) add(ctx context.Context, round int) error {
	_, err := n.KV.Add(ctx, "counter", 1, &flotilla.AddOptions{RequestID: fmt.Sprint("round-", round)})
	return err
}

// check stops the neighbor, and requires that nothing has disturbed it.
func (n *neighbor) check(t *testing.T) {
	t.Helper()
	n.stop()
	<-n.done
	t.Logf("the quiet tenant's longest call in %d rounds took %s", n.rounds, n.longest.Round(time.Millisecond))
	require.NoError(t, n.err, "a call of the quiet tenant failed")
	require.NoError(t, n.lock.Err(), "the quiet tenant lost its lock")
	require.NoError(t, n.lock.Release(t.Context()))
}
