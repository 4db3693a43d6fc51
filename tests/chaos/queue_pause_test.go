package chaos

import (
	"context"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// TestNoDeliveryStartsAfterAPause pauses a busy queue, and then its only group. Each time, it kills the shard's leader while senders
// and consumers keep running on all nodes.
func TestNoDeliveryStartsAfterAPause(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startCluster(t)
		running, stop := context.WithCancel(t.Context())
		var clients sync.WaitGroup
		defer clients.Wait()
		defer stop()

		// paused is set after a pause has returned, and cleared before it is ended. A message's body says which pause it was sent in.
		var paused atomic.Pointer[string]
		var sent, started atomic.Uint64
		paused.Store(new(""))
		for node := range c.Nodes {
			jobs := c.Client(t, node).Namespace(c.Info.Namespace).Queue("jobs")
			clients.Go(func() {
				for running.Err() == nil {
					if _, err := jobs.Send(running, []byte(*paused.Load()), &flotilla.SendOptions{Group: "g"}); err == nil {
						sent.Add(1)
					}
					<-time.After(50 * time.Millisecond)
				}
			})
			clients.Go(func() {
				_ = jobs.Consume(running, func(_ context.Context, m *flotilla.Message) error {
					if started.Add(1); len(m.Body) > 0 && string(m.Body) == *paused.Load() {
						t.Errorf("message %d was delivered during the pause of the %s", m.ID, m.Body)
					}
					return nil
				}, &flotilla.ConsumeOptions{Concurrency: 4, Visibility: 3 * time.Second, OnError: func(*flotilla.Message, error) {}})
			})
		}
		awaitMore := func(counter *atomic.Uint64, more uint64) {
			t.Helper()
			from := counter.Load()
			require.Eventually(t, func() bool { return counter.Load() >= from+more }, 4*outageMax, 10*time.Millisecond)
		}

		for _, pause := range []struct {
			of    string
			group *string
		}{{"queue", nil}, {"group", new("g")}} {
			awaitMore(&started, 50)
			leader := c.WaitLeader(t, tenantShard, outageMax)
			survivor := flotillav1connect.NewQueueServiceClient(http.DefaultClient, c.APIURLs((leader + 1) % len(c.Nodes))[0],
				connect.WithInterceptors(process.Bearer(c.Info.APIKey)))
			stats := func() (q *flotillav1.Queue) {
				retried(t, func() error {
					response, err := survivor.GetQueue(running, &flotillav1.GetQueueRequest{Namespace: c.Info.Namespace, Queue: "jobs"})
					q = response.GetQueue()
					return err
				})
				return q
			}

			retried(t, func() error {
				_, err := survivor.PauseQueue(running, &flotillav1.PauseQueueRequest{Namespace: c.Info.Namespace, Queue: "jobs", Group: pause.group})
				return err
			})
			paused.Store(&pause.of)
			delivered := stats().GetCounts().GetDelivered()
			c.Nodes[leader].Kill(t)
			awaitMore(&sent, 300) // this takes longer than the visibility timeout
			c.Nodes[leader].Start(t)
			c.WaitReplicated(t, leader, 3, replicatedMax)
			after := stats()
			require.Equal(t, delivered, after.GetCounts().GetDelivered())
			require.LessOrEqual(t, started.Load(), delivered)

			paused.Store(new(""))
			retried(t, func() error {
				_, err := survivor.UnpauseQueue(running, &flotillav1.UnpauseQueueRequest{Namespace: c.Info.Namespace, Queue: "jobs", Group: pause.group})
				return err
			})
			require.Eventually(t, func() bool { return started.Load() >= delivered+after.GetReady() }, 4*outageMax, 10*time.Millisecond)
		}
	})
}

// retried repeats a call until it succeeds, because a client without an SDK does not wait for a new leader.
func retried(t *testing.T, call func() error) {
	t.Helper()
	require.Eventually(t, func() bool { return call() == nil }, 4*outageMax, 10*time.Millisecond)
}
