package e2e

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// A shift tracks the current worker of each partition.
type shift struct {
	mu      sync.Mutex
	working map[int]string
	wrong   error
	changed chan struct{}
}

func newShift() *shift {
	return &shift{working: make(map[int]string), changed: make(chan struct{}, 1)}
}

// begin records that a worker is processing a partition, until the returned function is called.
func (s *shift) begin(partition int, worker string) (end func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if other := s.working[partition]; other != "" {
		s.wrong = fmt.Errorf("%s and %s work on the partition %d", other, worker, partition)
	}
	s.working[partition] = worker
	s.signal()
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.working, partition)
		s.signal()
	}
}

func (s *shift) signal() {
	select {
	case s.changed <- struct{}{}:
	default:
	}
}

// until waits until each worker has the expected number of partitions.
func (s *shift) until(t *testing.T, want map[string]int) {
	t.Helper()
	for {
		s.mu.Lock()
		got := make(map[string]int)
		for _, worker := range s.working {
			got[worker]++
		}
		wrong := s.wrong
		s.mu.Unlock()
		require.NoError(t, wrong)
		if fmt.Sprint(got) == fmt.Sprint(want) {
			return
		}
		select {
		case <-s.changed:
		case <-time.After(time.Minute):
			require.FailNow(t, "the partitions were not rebalanced", "%v, and not %v", got, want)
		}
	}
}

func TestWorkersSharePartitions(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		node := process.Dev(t)
		client := node.Client(t)
		ns := client.Namespace("default")
		s := newShift()
		var workers sync.WaitGroup
		work := func(name string, opts *flotilla.WorkOptions) (stop func()) {
			ctx, cancel := context.WithCancel(t.Context())
			opts.Worker = name
			workers.Go(func() {
				err := ns.WorkGroups.Run(ctx, "indexers", opts, func(ctx context.Context, p *flotilla.Partition) error {
					defer s.begin(p.Number, name)()
					if _, err := ns.KV.Put(ctx, "last/"+strconv.Itoa(p.Number), []byte(name), &flotilla.PutOptions{Fence: p.Fence()}); err != nil {
						return err
					}
					<-ctx.Done()
					return nil
				})
				if err != nil {
					s.mu.Lock()
					s.wrong = fmt.Errorf("%s: %w", name, err)
					s.mu.Unlock()
				}
			})
			return cancel
		}
		stopA := work("a", &flotilla.WorkOptions{Partitions: 8})
		s.until(t, map[string]int{"a": 8})
		stopB := work("b", &flotilla.WorkOptions{})
		s.until(t, map[string]int{"a": 4, "b": 4})
		stopC := work("c", &flotilla.WorkOptions{Partitions: 8})
		s.until(t, map[string]int{"a": 3, "b": 3, "c": 2})
		shown := node.Home.Run(t, "workgroup", "show", "indexers").Stdout
		require.Contains(t, shown, "a       active")
		require.Contains(t, shown, "###")
		require.ErrorIs(t, ns.WorkGroups.Run(t.Context(), "indexers", &flotilla.WorkOptions{Partitions: 9}, nil), flotilla.ErrWorkGroupDiffers)
		stopA()
		s.until(t, map[string]int{"b": 4, "c": 4})
		node.Kill(t)
		node.Start(t)
		s.until(t, map[string]int{"b": 4, "c": 4})
		stopB()
		stopC()
		workers.Wait()
		require.NoError(t, s.wrong)
		info, err := ns.WorkGroups.Get(t.Context(), "indexers")
		require.NoError(t, err)
		require.Len(t, info.Free, 8)

		// A partition is retried if its function fails, and the other partitions keep running.
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		var begun [8]atomic.Int32
		require.NoError(t, ns.WorkGroups.Run(ctx, "indexers", &flotilla.WorkOptions{Backoff: func(int) time.Duration { return 1 }}, func(ctx context.Context, p *flotilla.Partition) error {
			if times := begun[p.Number].Add(1); p.Number == 3 && times < 10 {
				return errors.New("broken")
			} else if p.Number == 3 {
				stop()
			}
			<-ctx.Done()
			return nil
		}))
		for number := range begun {
			if number != 3 {
				require.LessOrEqual(t, begun[number].Load(), int32(1))
			}
		}
	})
}

// TestStuckWorkersLoseTheirPartitions checks that stuck workers lose their partitions even though their leases are alive. It also checks
// that a process that joins under an existing worker's name replaces that worker.
func TestStuckWorkersLoseTheirPartitions(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		ns := process.Dev(t).Client(t).Namespace("default")
		ctx, cancel := context.WithCancel(t.Context())
		tokens := make(chan uint64, 3)
		err := ns.WorkGroups.Run(ctx, "g", &flotilla.WorkOptions{Partitions: 1}, func(ctx context.Context, p *flotilla.Partition) error {
			tokens <- p.Token
			if len(tokens) == 3 { // end the test on the third assignment, after the stuck worker has lost the partition twice
				cancel()
			}
			if len(tokens) == 1 { // the progress deadline is set while the worker is already running
				if err := ns.WorkGroups.Set(ctx, "g", flotilla.WorkGroupSettings{Partitions: 1, ProgressWithin: time.Second}); err != nil {
					return err
				}
			}
			<-ctx.Done()
			return nil
		})
		require.NoError(t, err)
		first := <-tokens
		require.Less(t, first, <-tokens)

		require.NoError(t, ns.WorkGroups.Set(t.Context(), "g", flotilla.WorkGroupSettings{Partitions: 1}))
		began, replaced := make(chan struct{}), make(chan error, 1)
		go func() {
			replaced <- ns.WorkGroups.Run(t.Context(), "g", &flotilla.WorkOptions{Worker: "w"}, func(ctx context.Context, _ *flotilla.Partition) error {
				close(began)
				<-ctx.Done()
				return nil
			})
		}()
		<-began
		ctx, cancel = context.WithCancel(t.Context())
		require.NoError(t, ns.WorkGroups.Run(ctx, "g", &flotilla.WorkOptions{Worker: "w"}, func(ctx context.Context, p *flotilla.Partition) error {
			defer cancel()
			_, err := ns.KV.Txn(ctx, flotilla.Txn{Then: []flotilla.Op{flotilla.OpPut("done", nil, nil), flotilla.OpReleasePartition(p)}, Fence: p.Fence()})
			return err
		}))
		require.ErrorIs(t, <-replaced, flotilla.ErrNameTaken)
	})
}

// TestPublishInATransactionIsAtomic checks that a config publish and a message acknowledgement commit atomically with the rest of a
// transaction.
func TestPublishInATransactionIsAtomic(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		ns := process.Dev(t).Client(t).Namespace("default")
		lock, err := ns.Locks.Acquire(t.Context(), "deploy", nil)
		require.NoError(t, err)
		_, err = ns.Queue("deploys").Send(t.Context(), []byte("7"), nil)
		require.NoError(t, err)
		received, err := ns.Queue("deploys").Receive(t.Context(), nil)
		require.NoError(t, err)
		seen := make(chan string, 100)
		go func() {
			for served, err := range ns.Configs.Observe(t.Context(), []string{"a", "b"}, nil) {
				if err != nil {
					return
				}
				text := ""
				for _, name := range []string{"a", "b"} {
					if served[name] != nil {
						text += string(served[name].Body)
					}
				}
				seen <- text
			}
		}()
		require.Empty(t, <-seen)
		publish := flotilla.Txn{Fence: lock.Fence(), Then: []flotilla.Op{
			flotilla.OpAck(received[0]), flotilla.OpPut("deployed", received[0].Body, nil), flotilla.OpSend("mails", []byte("deployed"), nil),
			flotilla.OpPublish("a", []byte("1"), nil), flotilla.OpPublish("b", []byte("1"), &flotilla.PublishOptions{Schema: new(`{"type": "integer"}`)}),
		}}
		result, err := ns.KV.Txn(t.Context(), publish)
		require.NoError(t, err)
		require.EqualValues(t, 1, result.Results[3].Published)
		require.Equal(t, "11", <-seen, "both at once")
		_, err = ns.KV.Txn(t.Context(), publish)
		require.ErrorIs(t, err, flotilla.ErrReceiptStale)
		publish.Then = publish.Then[1:]
		publish.Then[3] = flotilla.OpPublish("b", []byte(`"one"`), nil)
		_, err = ns.KV.Txn(t.Context(), publish)
		require.ErrorIs(t, err, flotilla.ErrInvalid)
		require.NoError(t, lock.Release(t.Context()))
		publish.Then[3] = flotilla.OpPublish("b", []byte("2"), nil)
		_, err = ns.KV.Txn(t.Context(), publish)
		require.ErrorIs(t, err, flotilla.ErrFencingTokenStale)
		publish.Fence = nil
		_, err = ns.KV.Txn(t.Context(), publish)
		require.NoError(t, err)
		require.Equal(t, "12", <-seen, "the rejected transactions published nothing")
		info, err := ns.Queue("mails").Info(t.Context())
		require.NoError(t, err)
		require.Equal(t, 2, info.Ready)
	})
}
