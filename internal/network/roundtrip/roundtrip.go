// Package roundtrip recognizes a slow network, on which batches of work should overlap.
//
// On a fast network, a batch waits for CPUs and disks, and collecting the next batch meanwhile makes better use of both. On a
// slow network, a batch mostly waits for its round trip, so holding back the next batch only adds latency.
package roundtrip

import "time"

const (
	// slowFrom is the shortest round trip of a slow network. The zones of one region are closer than that.
	slowFrom = 8 * time.Millisecond
	// intervalMin limits how many batches start per second, because each has a fixed cost.
	intervalMin = 2 * time.Millisecond
	// window is the minimum time for which a Floor remembers a measurement. The maximum is twice as long.
	window = 10 * time.Second
)

// Interval returns the time between the starts of overlapping batches, so that at most the given number start during one round
// trip. It returns 0 if the network is fast, and batches should not overlap.
func Interval(roundTrip time.Duration, batches int) time.Duration {
	if roundTrip < slowFrom {
		return 0
	}
	return max(roundTrip/time.Duration(batches), intervalMin)
}

// A Floor is the shortest of the recent round trips. Unlike an average, it hardly rises when a node is busy. The zero value has
// no measurements. A Floor is not safe for concurrent use.
type Floor struct {
	// current is the shortest round trip since began, and previous is the shortest of the window before that.
	current, previous time.Duration
	began             time.Time
}

// Observe records a round trip that has just ended.
func (f *Floor) Observe(roundTrip time.Duration, now time.Time) {
	switch age := now.Sub(f.began); {
	case age >= 2*window:
		f.current, f.previous, f.began = roundTrip, roundTrip, now
	case age >= window:
		f.current, f.previous, f.began = roundTrip, f.current, now
	default:
		f.current = min(f.current, roundTrip)
	}
}

// Value returns the shortest recent round trip, or 0 if there is none.
func (f *Floor) Value(now time.Time) time.Duration {
	if now.Sub(f.began) >= 2*window {
		return 0
	}
	return min(f.current, f.previous)
}
