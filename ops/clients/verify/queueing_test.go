package verify

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The checker must detect every kind of violation of the queue guarantees.
func TestQueueViolationsAreDetected(t *testing.T) {
	t.Parallel()
	const second = int64(time.Second)
	ack := func(delivery int, begun int64) queueSettled {
		return queueSettled{delivery: delivery, ack: true, begun: begun, done: begun + 1, known: true}
	}
	right := queueHistory{
		sent:       [queueGroups]int{2},
		deliveries: []queueDelivery{{"0/0", 1, 0, second}, {"0/0", 2, 3 * second, 4 * second}, {"0/1", 1, 5 * second, 7 * second}},
		settled:    []queueSettled{ack(1, 6*second), ack(2, 8*second), {delivery: 0, ack: true, begun: 5 * second, known: true, refused: true}},
	}
	require.NoError(t, right.check())

	// In this history, the first message reaches its consumer late: after its visibility timeout has expired, and after the second
	// message.
	late := right
	late.deliveries = []queueDelivery{{"0/0", queueDeliveries, 0, 9 * second}, {"0/1", 1, 5 * second, 7 * second}}
	late.settled, late.dead, late.deadCounted = []queueSettled{ack(1, 8*second)}, []string{"0/0"}, 1
	require.NoError(t, late.check())

	// In this history, every response that carried the first message is lost, until the message is dead-lettered.
	unseen := right
	unseen.deliveries, unseen.settled = right.deliveries[2:], []queueSettled{ack(0, 6*second)}
	unseen.dead, unseen.deadCounted = []string{"0/0"}, 1
	require.NoError(t, unseen.check())

	for want, spoil := range map[string]func(h *queueHistory){
		"lost":                              func(h *queueHistory) { h.settled = h.settled[:1] },
		"two consumers had a valid receipt": func(h *queueHistory) { h.settled = append(h.settled[:2:2], ack(0, 5*second)) },
		"acknowledged 2 times":              func(h *queueHistory) { h.settled = append(h.settled, ack(1, 7*second)) },
		"but the message ahead": func(h *queueHistory) {
			h.deliveries = append(h.deliveries[:2:2], queueDelivery{"0/1", 1, second, 2 * second})
		},
		"were counted":        func(h *queueHistory) { h.deadCounted = 1 },
		"(dead letter: true)": func(h *queueHistory) { h.dead, h.deadCounted = []string{"0/0"}, 1 },
		"delivery count 4": func(h *queueHistory) {
			h.deliveries = append(h.deliveries, queueDelivery{"0/1", 4, 8 * second, 9 * second})
		},
	} {
		h := right
		spoil(&h)
		require.ErrorContains(t, h.check(), want)
	}
}
