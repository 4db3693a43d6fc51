package flotilla_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// Each of many concurrent sends gets its own result, even though the client batches them.
func TestConcurrentSendsGetTheirOwnResults(t *testing.T) {
	t.Parallel()
	q := wholeNamespace("sends-together").Queue("q")
	var all sync.WaitGroup
	var refused atomic.Int32
	for i := range 500 {
		all.Go(func() {
			body := []byte(fmt.Sprint(i))
			if i%100 == 0 {
				body = make([]byte, 256<<10+1)
			}
			_, err := q.Send(t.Context(), body, nil)
			if errors.Is(err, flotilla.ErrTooLarge) {
				refused.Add(1)
			} else if err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	require.EqualValues(t, 5, refused.Load())
	info, err := q.Info(t.Context())
	require.NoError(t, err)
	require.Equal(t, 495, info.Ready)

	results, err := q.SendAll(t.Context(), flotilla.NewMessage{Body: []byte("a")}, flotilla.NewMessage{Priority: 10})
	require.ErrorIs(t, err, flotilla.ErrInvalid)
	require.ErrorContains(t, err, "message 1")
	require.NotNil(t, results[0])
	require.Nil(t, results[1])
}

func TestInvalidMessageDoesNotFailItsBatch(t *testing.T) {
	t.Parallel()
	q := wholeNamespace("refused-alone").Queue("q")
	var all sync.WaitGroup
	var refused atomic.Int32
	for i := range 300 {
		all.Go(func() {
			opts := &flotilla.SendOptions{Attributes: map[string]string{"a": strings.Repeat("x", 15<<10)}}
			if i == 150 {
				opts.Group = "\xff"
			}
			if _, err := q.Send(t.Context(), nil, opts); err != nil {
				refused.Add(1)
			}
		})
	}
	all.Wait()
	require.EqualValues(t, 1, refused.Load())
}

// A consumer can be stopped at any moment without leaving messages in flight.
func TestStoppedConsumersLeaveNoMessagesInFlight(t *testing.T) {
	t.Parallel()
	q := wholeNamespace("consumers-stop").Queue("q")
	require.NoError(t, q.Set(t.Context(), flotilla.QueueSettings{DeliveriesMax: 1, DeadLetterQueue: "dead"}))
	sent := 0
	for range 10 {
		messages := make([]flotilla.NewMessage, 100)
		_, err := q.SendAll(t.Context(), messages...)
		require.NoError(t, err)
		sent += len(messages)
		ctx, stop := context.WithCancel(t.Context())
		var dealt atomic.Int32
		require.NoError(t, q.Consume(ctx, func(context.Context, *flotilla.Message) error {
			if dealt.Add(1) == 30 {
				stop()
			}
			return nil
		}, nil))
		sent -= int(dealt.Load())
		info, err := q.Info(t.Context())
		require.NoError(t, err)
		require.Equal(t, []int{sent, 0, 0}, []int{info.Ready, info.InFlight, info.Dead})
	}
}

// A transaction cannot acknowledge a message that was received in another namespace.
func TestTransactionsRejectReceiptsOfOtherNamespaces(t *testing.T) {
	t.Parallel()
	ns, other := wholeNamespace("txn-own"), wholeNamespace("txn-other")
	_, err := ns.Queue("q").Send(t.Context(), nil, nil)
	require.NoError(t, err)
	got, err := ns.Queue("q").Receive(t.Context(), nil)
	require.NoError(t, err)
	_, err = other.KV.Txn(t.Context(), flotilla.Txn{Then: []flotilla.Op{flotilla.OpAck(got[0])}})
	require.ErrorContains(t, err, "txn-own")
	require.NoError(t, got[0].Ack(t.Context()))
}

// A handler can ack or nack its message itself, either directly or in the transaction that writes its result.
func TestHandlersCanAckOrNackMessagesThemselves(t *testing.T) {
	t.Parallel()
	ns := wholeNamespace("consumers-settle")
	q := ns.Queue("q")
	ways := map[string]func(context.Context, *flotilla.Message) error{
		"together": func(ctx context.Context, m *flotilla.Message) error {
			_, err := ns.KV.Txn(ctx, flotilla.Txn{Then: []flotilla.Op{flotilla.OpPut("done", nil, nil), flotilla.OpAck(m)}})
			return err
		},
		"early": func(ctx context.Context, m *flotilla.Message) error { return m.Ack(ctx) },
		"back": func(ctx context.Context, m *flotilla.Message) error {
			if m.Deliveries == 1 {
				return m.NackWith(ctx, nil)
			}
			return nil
		},
	}
	for way := range ways {
		_, err := q.Send(t.Context(), []byte(way), nil)
		require.NoError(t, err)
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var dealt atomic.Int32
	require.NoError(t, q.Consume(ctx, func(ctx context.Context, m *flotilla.Message) error {
		if dealt.Add(1) == int32(len(ways)+1) {
			defer stop()
		}
		return ways[string(m.Body)](ctx, m)
	}, &flotilla.ConsumeOptions{OnError: func(m *flotilla.Message, err error) { t.Errorf("%s: %v", m.Body, err) }}))
	info, err := q.Info(t.Context())
	require.NoError(t, err)
	require.Equal(t, []int{0, 0}, []int{info.Ready, info.InFlight})
}

// A consumer extends the visibility timeout while a handler is slow, and nacks the message if the handler fails.
func TestConsumersExtendVisibilityTimeoutsAndNackFailedMessages(t *testing.T) {
	t.Parallel()
	q := wholeNamespace("consumers-keep").Queue("q")
	for _, body := range []string{"slow", "panics", "fails"} {
		_, err := q.Send(t.Context(), []byte(body), nil)
		require.NoError(t, err)
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var mu sync.Mutex
	seen, told := map[string]int{}, map[string]error{}
	var left atomic.Int32
	left.Store(3)
	err := q.Consume(ctx, func(ctx context.Context, m *flotilla.Message) error {
		mu.Lock()
		seen[string(m.Body)]++
		mu.Unlock()
		if m.Deliveries == 1 {
			switch string(m.Body) {
			case "panics":
				panic("no")
			case "fails":
				return errors.New("not yet")
			}
			select { // run for longer than the message's visibility timeout
			case <-ctx.Done():
				return context.Cause(ctx)
			case <-time.After(15 * time.Second):
			}
		}
		if left.Add(-1) == 0 {
			stop()
		}
		return nil
	}, &flotilla.ConsumeOptions{
		Visibility: 10 * time.Second, Backoff: func(int) time.Duration { return 0 },
		OnError: func(m *flotilla.Message, err error) {
			mu.Lock()
			defer mu.Unlock()
			told[string(m.Body)] = err
		},
	})
	require.NoError(t, err)
	require.Equal(t, map[string]int{"slow": 1, "panics": 2, "fails": 2}, seen)
	require.EqualError(t, told["fails"], "not yet")
	panicked, ok := errors.AsType[*flotilla.PanicError](told["panics"])
	require.True(t, ok)
	require.Equal(t, "no", panicked.Value)
	info, err := q.Info(t.Context())
	require.NoError(t, err)
	require.Zero(t, info.Ready+info.InFlight+info.Delayed, "all were acknowledged before Consume returned")
}

// Trace context is propagated in message attributes.
func TestConsumersPropagateTraceContext(t *testing.T) {
	t.Parallel()
	wholeNamespace("consumers-trace")
	type traceKey struct{}
	client, err := flotilla.New(flotilla.Config{URL: exampleNode.URL, APIKey: exampleNode.APIKey, Tracing: &flotilla.Tracing{
		Inject: func(ctx context.Context, attributes map[string]string) {
			attributes["traceparent"] = fmt.Sprint(ctx.Value(traceKey{}))
		},
		Extract: func(ctx context.Context, attributes map[string]string) context.Context {
			return context.WithValue(ctx, traceKey{}, attributes["traceparent"])
		},
	}})
	require.NoError(t, err)
	defer client.Close()
	q := client.Namespace("consumers-trace").Queue("q")
	_, err = q.Send(context.WithValue(t.Context(), traceKey{}, "00-1"), nil, nil)
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	var trace any
	require.NoError(t, q.Consume(ctx, func(ctx context.Context, _ *flotilla.Message) error {
		trace = ctx.Value(traceKey{})
		stop()
		return nil
	}, nil))
	require.Equal(t, "00-1", trace)
}

// When a lease ends, its lock is released. A message that was sent with the AfterLease option then becomes available, unless the sender
// has already withdrawn the message by acknowledging it.
func TestEndingALeaseReleasesItsLockAndDeliversItsAfterLeaseMessage(t *testing.T) {
	t.Parallel()
	ns := wholeNamespace("left-behind")
	for _, withdrawn := range []bool{false, true} {
		lease, err := ns.Leases.Hold(t.Context(), time.Minute, nil)
		require.NoError(t, err)
		lock, err := ns.Locks.Acquire(t.Context(), "machine", &flotilla.AcquireOptions{Lease: lease})
		require.NoError(t, err)
		q := ns.Queue("inspect")
		left, err := q.Send(t.Context(), []byte("machine"), &flotilla.SendOptions{AfterLease: lease.ID()})
		require.NoError(t, err)
		none, err := q.TryReceive(t.Context(), nil)
		require.NoError(t, err)
		require.Empty(t, none)
		if withdrawn {
			_, err = ns.KV.Txn(t.Context(), flotilla.Txn{Then: []flotilla.Op{flotilla.OpAckReceipts("inspect", left.Receipt), flotilla.OpReleaseLock(lock)}})
			require.NoError(t, err)
			require.NoError(t, lock.Release(t.Context()), "the transaction has already released the lock")
		}
		require.NoError(t, lease.Revoke(t.Context()))
		got, err := q.TryReceive(t.Context(), nil)
		require.NoError(t, err)
		require.Len(t, got, map[bool]int{false: 1, true: 0}[withdrawn])
		free, err := ns.Locks.TryAcquire(t.Context(), "machine", nil)
		require.NoError(t, err)
		require.NoError(t, free.Release(t.Context()))
	}
}
