package serve

import (
	"runtime/metrics"
	"time"
)

const (
	// trimEvery is the interval between checks for an idle heap.
	trimEvery = 10 * time.Second
	// idleBytesMax is how much an idle process allocates per interval, at most. Heartbeats cause about half of it.
	idleBytesMax = 16 << 20
	// trimPart sets the garbage that is worth a collection, as a divisor of the live heap. The cost of a collection
	// grows with the live heap, so this keeps the average cost constant.
	trimPart = 8
)

// heapStats describes the Go heap, in bytes.
type heapStats struct {
	allocated uint64 // since the process started
	live      uint64 // at the last collection, without the ballast
}

// trimIdleHeap calls trim whenever an idle process has accumulated garbage, until stop is closed. Otherwise, the
// garbage from heartbeats would slowly fill the headroom that an earlier load has left, and keep it resident.
func trimIdleHeap(stop <-chan struct{}, read func() heapStats, trim func()) {
	ticker := time.NewTicker(trimEvery)
	defer ticker.Stop()
	var atCheck, atTrim uint64 // values of heapStats.allocated
	for {
		select {
		case <-stop:
			return
		case <-ticker.C:
		}
		heap := read()
		if heap.allocated-atCheck <= idleBytesMax && heap.allocated-atTrim >= heap.live/trimPart {
			trim()
			atTrim = heap.allocated
		}
		atCheck = heap.allocated
	}
}

func readHeap() heapStats {
	samples := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}, {Name: "/gc/heap/live:bytes"}}
	metrics.Read(samples)
	return heapStats{allocated: samples[0].Value.Uint64(), live: max(samples[1].Value.Uint64(), ballastBytes) - ballastBytes}
}
