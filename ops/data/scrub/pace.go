package scrub

import (
	"time"
)

const (
	// slowRate is the minimum rate of a scheduled pass over files, and fastRate the rate of a requested one, in bytes per second.
	slowRate, fastRate = 1 << 20, 256 << 20
	// burstBytes is how much of the files a pass reads between two pauses.
	burstBytes = 128 << 10
	// slicePause is the pause after each slice of rows, unless the pass would then finish late.
	slicePause = 10 * time.Second
)

// A pacer returns the pause after a read. busy is the time since the last pause.
type pacer func(bytes int, busy time.Duration) time.Duration

// A pacerFactory returns the pacer for a pass that has to read total bytes within some time.
type pacerFactory func(total int64, within time.Duration, fast bool) pacer

// paceFiles reads at a constant rate.
func paceFiles(total int64, within time.Duration, fast bool) pacer {
	rate := max(slowRate, float64(total)/within.Seconds())
	if fast {
		rate = fastRate
	}
	unpaid := 0
	return func(bytes int, busy time.Duration) time.Duration {
		if unpaid += bytes; unpaid < burstBytes {
			return 0
		}
		due := time.Duration(float64(unpaid) / rate * float64(time.Second))
		unpaid = 0
		return max(due-busy, time.Nanosecond)
	}
}

// paceRows pauses after each slice. A rate would not work, because compression hides how many slices there are. A scheduled pass that
// is behind still pauses for half of the time.
func paceRows(total int64, within time.Duration, fast bool) pacer {
	began, done := time.Now(), int64(0)
	return func(bytes int, busy time.Duration) time.Duration {
		if fast {
			return 0
		}
		done += int64(bytes)
		share := min(float64(done+burstBytes)/float64(total+burstBytes), 1) // unflushed rows count as 0 bytes
		ahead := time.Duration(share*float64(within)) - time.Since(began)
		return min(max(ahead, busy), slicePause)
	}
}
