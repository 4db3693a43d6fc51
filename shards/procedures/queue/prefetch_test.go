package queue_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

func (n *namespace) prefetch(limit, prefetch uint32) *flotillav1.ReceiveMessagesResponse {
	n.t.Helper()
	return do[*flotillav1.ReceiveMessagesResponse](n, &flotillav1.ReceiveMessagesRequest{Queue: "q", Limit: limit, Prefetch: prefetch})
}

func TestOnlyQueuesWithoutOrderOrLimitsArePrefetched(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		settings *flotillav1.QueueSettings
		allowed  bool
	}{
		"no settings":       {nil, true},
		"several attempts":  {&flotillav1.QueueSettings{DeliveriesMax: 2, DeadLetterQueue: "dead"}, true},
		"one attempt":       {&flotillav1.QueueSettings{DeliveriesMax: 1, DeadLetterQueue: "dead"}, false},
		"FIFO":              {&flotillav1.QueueSettings{Fifo: true}, false},
		"concurrency":       {&flotillav1.QueueSettings{InFlightMax: 10}, false},
		"rate":              {&flotillav1.QueueSettings{DeliveriesPerSecond: 100}, false},
		"group concurrency": {&flotillav1.QueueSettings{GroupInFlightMax: 10}, false},
		"group rate":        {&flotillav1.QueueSettings{GroupDeliveriesPerSecond: 100}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newNamespace(t, c.settings)
			for _, body := range []string{"a", "b", "c", "d", "e"} {
				n.send(of(body, body)...)
			}
			want := []string{"a", ""}
			if c.allowed {
				want = []string{"a b c", "d"}
			}
			first, second := n.prefetch(1, 2), n.prefetch(0, 1)
			require.Equal(t, want, []string{bodies(first.GetMessages()), bodies(second.GetMessages())})
			require.Equal(t, c.allowed, first.GetMayPrefetch())
		})
	}
}

// A message crashes each consumer that starts it. It gets exactly its attempts, and the messages behind it are not dead-lettered.
func TestCrashesDoNotDeadLetterPrefetchedMessages(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{DeliveriesMax: 2, DeadLetterQueue: "dead"})
	n.send(text("poison", "a", "b")...)
	require.Equal(t, "poison a b", bodies(n.prefetch(0, 10).GetMessages()))
	n.pass(time.Minute)
	again := n.prefetch(10, 10)
	require.Equal(t, "poison", bodies(again.GetMessages()), "a last attempt is alone")
	require.False(t, again.GetMayPrefetch())
	require.Empty(t, n.prefetch(0, 10).GetMessages(), "a second delivery is never prefetched")
	n.pass(time.Minute)
	require.Equal(t, "poison", bodies(n.receive("dead", 10)))
	require.Equal(t, "a b", bodies(append(n.receive("q", 10), n.receive("q", 10)...)))
}

func TestLoweredAttemptsDoNotDeadLetterPrefetchedMessages(t *testing.T) {
	t.Parallel()
	for name, crash := range map[string]func(*namespace){
		"timeout": func(n *namespace) { n.pass(time.Minute) },
		"lease":   func(n *namespace) { n.EndLease(n.t, 7) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newNamespace(t, nil)
			n.send(text("started", "prefetched")...)
			do[*flotillav1.ReceiveMessagesResponse](n, &flotillav1.ReceiveMessagesRequest{Queue: "q", Limit: 1, Prefetch: 1, Lease: 7})
			do[*flotillav1.SetQueueResponse](n, &flotillav1.SetQueueRequest{Queue: "q", Settings: &flotillav1.QueueSettings{DeliveriesMax: 1, DeadLetterQueue: "dead"}})
			crash(n)
			require.Equal(t, "started", bodies(n.receive("dead", 10)))
			require.Equal(t, "prefetched", bodies(n.receive("q", 10)))
		})
	}
}

func TestReturnedMessagesCanBePrefetchedAgain(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.send(text("a")...)
	n.nack(0, true, n.prefetch(0, 1).GetMessages()...)
	require.EqualValues(t, 1, n.prefetch(0, 1).GetMessages()[0].GetDeliveries())
}

func TestPrefetchCountsTowardTheSizeOfAReceive(t *testing.T) {
	t.Parallel()
	_, err := newNamespace(t, nil).Do(t, &flotillav1.ReceiveMessagesRequest{Queue: "q", Limit: 1, Prefetch: 100})
	require.ErrorContains(t, err, "receive_messages_max")
}
