package serve

import (
	"time"
)

const (
	// gcPercent is the GOGC of a large heap, and of a process that has just started.
	gcPercent = 50
	// gcPercentMin is the GOGC under light load. Most of the heap that it applies to is the ballast.
	gcPercentMin = 10
	// lightBytesPerSecond is the allocation rate at which garbage is collected once per second. One caller's puts cause about
	// this rate.
	lightBytesPerSecond = 16 << 20
	// headroomBytesMax and headroomPart, a divisor of the available memory, limit the garbage that may accumulate.
	headroomBytesMax = 256 << 20
	headroomPart     = 16
	// smallHeapBytes is the largest live heap that gets this headroom, so that it does not add to a full node's memory.
	smallHeapBytes = 96 << 20
)

// spaceCollections adapts GOGC to the allocation rate, until stop is closed. Under light load, a collection delays few requests,
// so little garbage is allowed to accumulate. Under heavy load, such as one tenant's range reads, the same setting would cause
// many collections per second, and each would delay all tenants.
func spaceCollections(stop <-chan struct{}, headroomMax uint64, read func() heapStats, setPercent func(int) int) {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	current, allocated := gcPercent, read().allocated
	var rate, headroom float64
	for {
		select {
		case <-stop:
			return
		case <-ticker.C:
		}
		heap := read()
		// The rate is averaged over a few seconds, so that a short burst does not count as load.
		rate += (float64(heap.allocated-allocated) - rate) / 4
		allocated = heap.allocated
		// The time between collections grows with the rate. The headroom shrinks slowly, because memory that is released between
		// bursts must be faulted in again.
		seconds := rate / lightBytesPerSecond
		headroom = min(max(seconds*rate, headroom-headroom/64), float64(headroomMax))
		if percent := percentFor(uint64(headroom), heap.live); percent != current {
			setPercent(percent)
			current = percent
		}
	}
}

// percentFor returns the GOGC that allows about headroom bytes of garbage. Each change stops the world, so the result is rounded.
func percentFor(headroom, live uint64) int {
	if live > smallHeapBytes {
		return gcPercent
	}
	percent := int(100 * max(headroom, live*gcPercent/100) / (live + ballastBytes))
	if percent >= gcPercent {
		return percent / gcPercent * gcPercent
	}
	return max(1, percent/gcPercentMin) * gcPercentMin
}
