package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// A killableWorker is a consumer whose connections can be cut for good, so that it settles nothing more.
type killableWorker struct {
	dead context.Context //nolint:containedctx // the worker's lifetime
	kill context.CancelFunc
}

// distantConn delays what it receives, so that handlers are quicker than a round trip on the fake clock too.
type distantConn struct {
	net.Conn
	worker killableWorker
}

func (c distantConn) Write(b []byte) (int, error) {
	if c.worker.dead.Err() != nil {
		return 0, net.ErrClosed
	}
	return c.Conn.Write(b)
}

func (c distantConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	<-time.After(2 * time.Millisecond)
	return n, err
}

func (w killableWorker) dial(ctx context.Context, network, address string) (net.Conn, error) {
	if w.dead.Err() != nil {
		return nil, net.ErrClosed
	}
	conn, err := process.Dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(w.dead, func() { _ = conn.Close() })
	return distantConn{conn, w}, nil
}

// workerHistory records which messages were started.
type workerHistory struct {
	mu sync.Mutex
	// receipts has the receipts with which each message was started.
	receipts map[string][]string
	// unseen counts the messages that were delivered before they were first started.
	unseen int
}

func (h *workerHistory) start(m *flotilla.Message) (earlier []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	earlier = h.receipts[string(m.Body)]
	if len(earlier) == 0 && m.Deliveries > 1 {
		h.unseen++
	}
	h.receipts[string(m.Body)] = append(earlier, m.Receipt)
	return earlier
}

// TestKilledWorkersLoseNoPrefetchedMessages alternates between backlogs, which consumers prefetch, and single messages, which go to
// parked receives. It kills workers in their handlers, and the shard's leader.
func TestKilledWorkersLoseNoPrefetchedMessages(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		const visibility, backlog, singles = 3 * time.Second, 600, 20
		rounds := 2
		if process.Slow() {
			rounds = 12
		}
		c := startCluster(t)
		ns := c.Client(t, 0).Namespace(c.Info.Namespace)
		jobs, history := ns.Queue("jobs"), &workerHistory{receipts: make(map[string][]string)}
		require.NoError(t, jobs.Set(t.Context(), flotilla.QueueSettings{DeliveriesMax: 2, DeadLetterQueue: "dead"}))

		running, stop := context.WithCancel(t.Context())
		var workers sync.WaitGroup
		defer workers.Wait()
		defer stop()
		work := func(node, killAfter int) {
			var w killableWorker
			w.dead, w.kill = context.WithCancel(running)
			client, err := flotilla.New(flotilla.Config{URLs: c.APIURLs(node), APIKey: c.Info.APIKey, KeepURLOrder: true, DialContext: w.dial})
			if err != nil {
				t.Error(err)
				return
			}
			defer client.Close()
			context.AfterFunc(w.dead, func() { _ = client.Close() })
			_ = client.Namespace(c.Info.Namespace).Queue("jobs").Consume(w.dead, func(_ context.Context, m *flotilla.Message) error {
				for _, receipt := range history.start(m) {
					if jobs.Received(receipt).Extend(running, visibility) == nil {
						t.Errorf("message %s has the valid receipts %s and %s", m.Body, receipt, m.Receipt)
					}
				}
				if killAfter--; killAfter == 0 {
					w.kill()
				}
				return nil
			}, &flotilla.ConsumeOptions{Concurrency: 1, Visibility: visibility, OnError: func(*flotilla.Message, error) {}})
		}
		seed := process.Seed(t)
		for node := range c.Nodes {
			random := rand.New(rand.NewPCG(seed, uint64(node)))
			workers.Go(func() {
				for running.Err() == nil {
					work(node, 40+random.IntN(100))
				}
			})
		}

		sent := 0
		send := func(count int) {
			messages := make([]flotilla.NewMessage, count)
			for i := range messages {
				messages[i].Body = fmt.Append(nil, sent+i)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 10*outageMax)
			defer cancel()
			_, err := jobs.SendAll(ctx, messages...)
			require.NoError(t, err)
			sent += count
		}
		drain := func() {
			require.Eventually(t, func() bool {
				info, err := jobs.Info(t.Context())
				return err == nil && info.Ready+info.InFlight == 0
			}, 20*outageMax, 20*time.Millisecond)
		}
		for range rounds {
			send(backlog)
			drain()
			for i := range singles {
				if send(1); i == singles/2 {
					leader := c.WaitLeader(t, tenantShard, outageMax)
					c.Nodes[leader].Kill(t)
					c.Nodes[leader].Start(t)
					c.WaitReplicated(t, leader, 3, replicatedMax)
				}
				drain()
			}
		}
		stop()
		workers.Wait()

		// A message is dead-lettered only after its second delivery, which is never prefetched. Only a response that was lost together
		// with its worker could keep it from starting, and these workers are killed while no handler is free.
		require.Len(t, history.receipts, sent, "every message was started")
		require.Positive(t, history.unseen, "no worker was killed with prefetched messages")
	})
}
