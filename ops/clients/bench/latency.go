package bench

import (
	"math"
	"math/bits"
	"time"
)

// precisionBits is how many bits of a time are kept after its first one: it is told at most 1/128 too long.
const precisionBits = 7

// latencies counts times in buckets whose width grows with the time.
type latencies struct {
	buckets [(64 - precisionBits) << precisionBits]int
	count   int
	longest time.Duration
}

func (l *latencies) add(d time.Duration) {
	ns := uint64(max(d, 0))
	shift := max(bits.Len64(ns)-precisionBits-1, 0)
	l.buckets[shift<<precisionBits+int(ns>>shift)]++
	l.count++
	l.longest = max(l.longest, d)
}

// quantile is the time that this share of all did not exceed; 0 if there are none.
func (l *latencies) quantile(share float64) time.Duration {
	left := int(math.Ceil(share * float64(l.count)))
	for bucket, n := range &l.buckets {
		if left -= n; left <= 0 {
			shift := max(bucket>>precisionBits-1, 0)
			return min(time.Duration(bucket-shift<<precisionBits+1)<<shift-1, l.longest)
		}
	}
	return l.longest
}
