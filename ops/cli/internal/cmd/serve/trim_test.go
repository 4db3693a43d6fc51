package serve

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

func TestOnlyAnIdleHeapIsTrimmed(t *testing.T) {
	for name, tc := range map[string]struct {
		liveMiB      uint64
		allocatedMiB []uint64 // the allocation in each interval
		trimmedAfter []int    // interval numbers
	}{
		"idle":       {liveMiB: 32, allocatedMiB: []uint64{2, 2, 2, 2}, trimmedAfter: []int{2, 4}},
		"loaded":     {liveMiB: 32, allocatedMiB: []uint64{500, 17, 500}},
		"after load": {liveMiB: 1000, allocatedMiB: []uint64{500, 5, 5, 5}, trimmedAfter: []int{2}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				stop, heap, checks := make(chan struct{}), heapStats{live: tc.liveMiB << 20}, 0
				var trimmed []int
				trimIdleHeap(stop, func() heapStats {
					heap.allocated += tc.allocatedMiB[checks] << 20
					if checks++; checks == len(tc.allocatedMiB) {
						close(stop)
					}
					return heap
				}, func() { trimmed = append(trimmed, checks) })
				require.Equal(t, tc.trimmedAfter, trimmed)
			})
		})
	}
}

func TestReadHeap(t *testing.T) {
	heap := readHeap()
	require.Less(t, heap.live, heap.allocated)
}
