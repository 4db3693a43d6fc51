package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// site holds the clients of a namespace. Its methods move the namespace between shards.
type site struct {
	namespaces []*flotilla.Namespace // one handle per client
	name       string                // the name used in operator commands
	operate    func(args ...string) string
}

func clusterSite(t *testing.T, c *process.Cluster) *site {
	t.Helper()
	s := &site{name: c.Info.Tenant + "/" + c.Info.Namespace, operate: func(args ...string) string { return operate(t, c, 0, args...) }}
	for i := range c.Nodes {
		s.namespaces = append(s.namespaces, c.Client(t, i).Namespace(c.Info.Namespace))
	}
	return s
}

// shard returns the shard that hosts the namespace.
func (s *site) shard(t *testing.T) (shard int) {
	t.Helper()
	_, err := fmt.Sscanf(s.operate("placement", "explain", s.name), "shard %d should", &shard)
	require.NoError(t, err)
	return shard
}

// begin starts moving the namespace from shard 2 to shard 3 or vice versa, and returns the destination.
func (s *site) begin(t *testing.T) (to int) {
	t.Helper()
	to = 2 + 3 - s.shard(t)
	s.operate("placement", "move-namespace", s.name, strconv.Itoa(to))
	return to
}

// settled waits until no move is in progress. It fails only if a move stalls, because the duration depends on the machine.
func (s *site) settled(t *testing.T) {
	t.Helper()
	for progress := s.operate("placement", "operations"); strings.Contains(progress, "move "+s.name); {
		before := progress
		require.Eventually(t, func() bool {
			progress = s.operate("placement", "operations")
			return progress != before
		}, 5*time.Minute, 250*time.Millisecond, "the move has stalled:\n%s", before)
	}
}

func (s *site) move(t *testing.T) {
	t.Helper()
	to := s.begin(t)
	s.settled(t)
	require.Equal(t, to, s.shard(t), s.operate("placement", "history"))
}

// movedScale sets the size and load of the moved namespace.
type movedScale struct {
	keys, watches, leases, writers, perSecond, moves int
	writeTimeout                                     time.Duration
}

// TestNamespaceCanBeMovedWhileInUse moves a namespace with watches, leases, a contended lock and a queue. No call fails, watches
// deliver each event once and in order, and no data is lost.
func TestNamespaceCanBeMovedWhileInUse(t *testing.T) {
	t.Parallel()
	small := movedScale{keys: 3000, watches: 60, leases: 100, writers: 4, perSecond: 200, moves: 3, writeTimeout: 10 * time.Second}
	t.Run("on a node that is alone", func(t *testing.T) {
		inprocess.Test(t, func(t *testing.T) {
			node := process.Dev(t)
			s := &site{name: node.Info.Tenant + "/" + node.Info.Namespace, operate: func(args ...string) string {
				result := node.Home.Run(t, append(args, "--ops-url", node.Info.OpsURL, "--operator-token-file", node.Info.OperatorFile)...)
				require.Zero(t, result.Code, "%v: %s", args, result.Stderr)
				return result.Stdout
			}}
			for range 3 {
				s.namespaces = append(s.namespaces, node.Client(t).Namespace(node.Info.Namespace))
			}
			moveUsed(t, s, small)
		})
	})
	t.Run("in a cluster", func(t *testing.T) {
		inprocess.Test(t, func(t *testing.T) {
			c := process.NewCluster(t, 3, "--data-shards", "2")
			c.WaitReplicated(t, 0, 3, replicatedMax)
			scale := small
			if process.Slow() {
				// This load can exceed what the machine sustains, so the latency of writes is only logged.
				scale = movedScale{keys: process.Keys(), watches: 1000, leases: 10_000, writers: 200, perSecond: process.Keys() / 200, moves: 2, writeTimeout: 5 * time.Minute}
			}
			moveUsed(t, clusterSite(t, c), scale)
		})
	})
}

func moveUsed(t *testing.T, s *site, scale movedScale) {
	t.Helper()
	ns := s.namespaces[0]
	fill(t, ns, scale.keys)
	leases := make([]int64, scale.leases)
	inParallel(t, scale.leases, 64, func(i int) error {
		lease, err := ns.Leases.Grant(t.Context(), time.Hour, nil)
		if err == nil {
			leases[i] = lease.ID
			_, err = ns.KV.Put(t.Context(), fmt.Sprint("leased/", i), nil, &flotilla.PutOptions{Lease: lease.ID})
		}
		return err
	})
	held, err := ns.Locks.Acquire(t.Context(), "lock", nil)
	require.NoError(t, err)
	waited := make(chan *flotilla.Lock, 1)
	go func() {
		lock, err := s.namespaces[1].Locks.Acquire(t.Context(), "lock", nil)
		if err != nil {
			t.Errorf("wait for a lock: %v", err)
		}
		waited <- lock
	}()
	queue := ns.Queue("queue")
	for i := range 10 {
		_, err := queue.Send(t.Context(), fmt.Append(nil, i), nil)
		require.NoError(t, err)
	}
	received, err := queue.Receive(t.Context(), &flotilla.ReceiveOptions{Visibility: time.Hour, Max: 5})
	require.NoError(t, err)

	w := startWatched(t, s, scale)
	for i := range scale.moves {
		w.takePauses()
		s.move(t)
		pauses := w.takePauses()
		t.Logf("the longest that each writer waited during move %d: p50 %v, p99 %v, at most %v",
			i+1, pauses[len(pauses)/2], pauses[len(pauses)*99/100], pauses[len(pauses)-1])
		if i == 0 {
			require.NoError(t, held.Release(t.Context()))
			lock := <-waited
			require.Greater(t, lock.Token(), held.Token())
			held = lock
		}
	}
	writes := w.finish(t, ns.KV)

	for _, m := range received {
		require.NoError(t, m.Ack(t.Context()))
	}
	left, err := queue.Receive(t.Context(), &flotilla.ReceiveOptions{Max: 10})
	require.NoError(t, err)
	require.Len(t, left, 10-len(received))
	require.NoError(t, held.Release(t.Context()))
	ttls, err := ns.Leases.KeepAlive(t.Context(), leases...)
	require.NoError(t, err)
	require.NotContains(t, ttls, time.Duration(0))
	for prefix, want := range map[string]int{"fill/": scale.keys, "leased/": scale.leases} {
		count, err := ns.KV.Count(t.Context(), flotilla.Prefix(prefix), nil)
		require.NoError(t, err)
		require.EqualValues(t, want, count)
	}
	t.Logf("%d writes, none failed", writes)
}

// TestMovingANamespaceSurvivesLeaderKills kills the leaders of the source, destination and catalog shards at random times. Each move
// completes or rolls back, and no acknowledged write is lost.
func TestMovingANamespaceSurvivesLeaderKills(t *testing.T) {
	t.Parallel()
	rounds := 2
	if process.Slow() {
		rounds = 10
	}
	c := process.NewCluster(t, 3, "--data-shards", "2")
	c.WaitReplicated(t, 0, 3, replicatedMax)
	s := clusterSite(t, c)
	fill(t, s.namespaces[0], 10_000)
	seed := process.Seed(t)
	random := rand.New(rand.NewPCG(seed, 0))
	l := newLedger()
	w := startWriters(t, clusterKVs(t, c, 6), l, 0, seed)
	moved := 0
	for range rounds {
		to := s.begin(t)
		moment(random, 0, 1500*time.Millisecond)
		node := c.Nodes[c.WaitLeader(t, uint64(1+random.IntN(3)), replicatedMax)]
		node.Kill(t)
		node.Start(t)
		s.settled(t)
		if s.shard(t) == to {
			moved++
		}
	}
	require.NoError(t, w.finish())
	l.verify(t, s.namespaces[1].KV)
	count, err := s.namespaces[2].KV.Count(t.Context(), flotilla.Prefix("fill/"), nil)
	require.NoError(t, err)
	require.EqualValues(t, 10_000, count)
	t.Logf("%d of %d moves were done; %s", moved, rounds, l.outcomes())
}

// inParallel calls the given function n times, with limited concurrency.
func inParallel(t *testing.T, n, at int, do func(i int) error) {
	t.Helper()
	var next atomic.Int64
	var doing sync.WaitGroup
	failed := make(chan error, at)
	for range at {
		doing.Go(func() {
			for i := int(next.Add(1)) - 1; i < n; i = int(next.Add(1)) - 1 {
				if err := do(i); err != nil {
					failed <- err
					return
				}
			}
		})
	}
	doing.Wait()
	close(failed)
	require.NoError(t, <-failed)
}

func fill(t *testing.T, ns *flotilla.Namespace, keys int) {
	t.Helper()
	inParallel(t, keys, 256, func(i int) error {
		_, err := ns.KV.Put(t.Context(), fmt.Sprintf("fill/%07d", i), fmt.Append(nil, "the value of key ", i), nil)
		return err
	})
}

// watched is a workload that writes keys and watches them.
type watched struct {
	stop     context.CancelFunc
	writing  sync.WaitGroup
	watching sync.WaitGroup
	// pauses holds each writer's longest wait for a response.
	pauses []atomic.Int64
	// written counts the writes to each key.
	written []atomic.Int64
	failed  chan error
}

func startWatched(t *testing.T, s *site, scale movedScale) *watched {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	w := &watched{stop: stop, written: make([]atomic.Int64, max(scale.watches, scale.writers)), pauses: make([]atomic.Int64, scale.writers), failed: make(chan error, scale.watches+scale.writers)}
	var begun sync.WaitGroup
	for i := range scale.watches {
		begun.Add(1)
		w.watching.Go(func() {
			if err := w.watch(t.Context(), s.namespaces[i%len(s.namespaces)].KV, i, begun.Done); err != nil {
				w.failed <- fmt.Errorf("watch %d: %w", i, err)
			}
		})
	}
	begun.Wait()
	pause := time.Second * time.Duration(scale.writers) / time.Duration(scale.perSecond)
	for i := range scale.writers {
		w.writing.Go(func() {
			ticker := time.NewTicker(pause)
			defer ticker.Stop()
			for key := i; ctx.Err() == nil; key += scale.writers { // each key has one writer
				<-ticker.C
				if key >= len(w.written) {
					key = i
				}
				n := w.written[key].Add(1)
				began := time.Now()
				call, cancel := context.WithTimeout(t.Context(), scale.writeTimeout)
				_, err := s.namespaces[i%len(s.namespaces)].KV.Put(call, fmt.Sprintf("watched/%d", key), fmt.Append(nil, n), nil)
				cancel()
				if err != nil {
					w.failed <- fmt.Errorf("write %d of key %d: %w", n, key, err)
					return
				}
				if took := int64(time.Since(began)); took > w.pauses[i].Load() {
					w.pauses[i].Store(took)
				}
			}
		})
	}
	return w
}

// takePauses returns each writer's highest write latency since the last call, in ascending order.
func (w *watched) takePauses() []time.Duration {
	pauses := make([]time.Duration, len(w.pauses))
	for i := range w.pauses {
		pauses[i] = time.Duration(w.pauses[i].Swap(0))
	}
	slices.Sort(pauses)
	return pauses
}

var errOutOfOrder = errors.New("an event is missing, or came twice")

// watch follows one key until its last value, which is "end".
func (w *watched) watch(ctx context.Context, kv *flotilla.KV, key int, begun func()) error {
	next := 1
	for batch, err := range kv.WatchBatches(ctx, flotilla.OneKey(fmt.Sprintf("watched/%d", key)), nil) {
		if err != nil {
			return err
		}
		if begun != nil {
			begun()
			begun = nil
		}
		for _, e := range batch.Events {
			value := string(e.KV.Value)
			if value == "end" && int64(next) == w.written[key].Load()+1 {
				return nil
			}
			if value != strconv.Itoa(next) {
				return fmt.Errorf("%w: %s instead of %d", errOutOfOrder, value, next)
			}
			next++
		}
	}
	return nil
}

// finish stops the writers and then the watches, and returns the number of writes.
func (w *watched) finish(t *testing.T, kv *flotilla.KV) (writes int64) {
	t.Helper()
	w.stop()
	w.writing.Wait()
	for key := range w.written {
		writes += w.written[key].Load()
		_, err := kv.Put(t.Context(), fmt.Sprintf("watched/%d", key), []byte("end"), nil)
		require.NoError(t, err)
	}
	seen := make(chan struct{})
	go func() { w.watching.Wait(); close(seen) }()
	select {
	case <-seen:
	case <-time.After(time.Minute):
		require.Fail(t, "the watches did not receive their final events")
	}
	close(w.failed)
	for err := range w.failed {
		t.Error(err)
	}
	return writes
}
