package verify

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The checker must detect every kind of violation of queue limits and unique keys.
func TestLimitViolationsAreDetected(t *testing.T) {
	t.Parallel()
	const second = int64(time.Second)
	right := func() *limitHistory {
		h := &limitHistory{
			sent:  []uniqueSent{{1, 10, false, 0, 1}, {1, 10, true, 2, 3}, {1, 11, false, 4, 9}},
			acks:  map[uint64]int64{10: 8},
			acked: map[uint64]int64{10: 9},
		}
		for i := range int64(limitedInFlight) {
			h.held = append(h.held, limitedHold{string(rune('0' + i%2)), 0, second, 2 * second})
		}
		return h
	}

	require.NoError(t, right().check())
	for want, spoil := range map[string]func(h *limitHistory){
		"5 messages were in flight": func(h *limitHistory) { h.held = append(h.held, limitedHold{"2", 0, second, 2 * second}) },
		"3 messages were in flight": func(h *limitHistory) { h.held[0].group = "1" },
		"deliveries in": func(h *limitHistory) {
			for range 3 * limitedPerSecond {
				h.held = append(h.held, limitedHold{"2", 0, second, 0})
			}
		},
		"were queued at once":   func(h *limitHistory) { h.sent[2].done = 7 },
		"after it was acknowle": func(h *limitHistory) { h.sent[1].begun = 10 },
	} {
		h := right()
		spoil(h)
		require.ErrorContains(t, h.check(), want)
	}
}
