package serve

import (
	"time"
)

const (
	// gcPercent is the usual GOGC.
	gcPercent = 50
	// collectionSeconds is the shortest desirable time between garbage collections.
	collectionSeconds = 5
	// headroomBytesMax and headroomPart, a divisor of the available memory, limit the garbage that may accumulate to
	// reach that interval.
	headroomBytesMax = 256 << 20
	headroomPart     = 16
	// smallHeapBytes is the largest live heap that gets this headroom, so that it does not add to a full node's memory.
	smallHeapBytes = 96 << 20
)

// spaceCollections raises GOGC while the process allocates quickly compared to the size of its heap, until stop is
// closed. One tenant's range reads can otherwise cause several collections per second, and each delays all tenants.
func spaceCollections(stop <-chan struct{}, headroomMax uint64, read func() heapStats, setPercent func(int) int) {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	current, allocated := gcPercent, read().allocated
	var headroom uint64
	for {
		select {
		case <-stop:
			return
		case <-ticker.C:
		}
		heap := read()
		// It shrinks slowly, because memory that is released between bursts must be faulted in again.
		headroom = min(max(collectionSeconds*(heap.allocated-allocated), headroom-headroom/64), headroomMax)
		allocated = heap.allocated
		// Each change stops the world, so it is made in steps.
		percent := max(1, int(100*headroom/(heap.live+ballastBytes))/gcPercent) * gcPercent
		if heap.live > smallHeapBytes {
			percent = gcPercent
		}
		if percent != current {
			setPercent(percent)
			current = percent
		}
	}
}
