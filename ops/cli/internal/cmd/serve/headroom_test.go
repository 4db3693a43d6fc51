package serve

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

func TestGOGCFollowsTheAllocationRate(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		live, burst uint64
		want        []int
	}{
		"light load": {live: 32 << 20, burst: 20 << 20},
		"large heap": {live: 128 << 20, burst: 1 << 30},
		"small heap": {live: 32 << 20, burst: 1 << 30, want: []int{200, 150, 100, 50}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				stop, reads := make(chan struct{}), uint64(0)
				read := func() heapStats {
					if reads++; reads == 100 {
						close(stop)
					}
					return heapStats{live: c.live, allocated: min(reads, 5) * c.burst}
				}
				var got []int
				spaceCollections(stop, headroomBytesMax, read, func(percent int) int {
					got = append(got, percent)
					return 0
				})
				require.Equal(t, c.want, got)
			})
		})
	}
}
