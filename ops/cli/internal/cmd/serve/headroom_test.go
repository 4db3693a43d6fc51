package serve

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

func TestGOGCFollowsTheAllocationRate(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		live, perSecond, seconds uint64
		want                     []int
	}{
		"idle":                    {live: 32 << 20, want: []int{10}},
		"light load":              {live: 32 << 20, perSecond: 20 << 20, seconds: 300, want: []int{10}},
		"short burst":             {live: 32 << 20, perSecond: 64 << 20, seconds: 1, want: []int{10}},
		"light load, larger heap": {live: 80 << 20, perSecond: 20 << 20, seconds: 300, want: []int{20}},
		"moderate load":           {live: 32 << 20, perSecond: 40 << 20, seconds: 300, want: []int{10, 20, 30, 40, 50}},
		"heavy load, then idle":   {live: 32 << 20, perSecond: 300 << 20, seconds: 5, want: []int{200, 150, 100, 50, 40, 30, 20, 10}},
		"large heap":              {live: 128 << 20, perSecond: 1 << 30, seconds: 5},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				stop, reads := make(chan struct{}), uint64(0)
				read := func() heapStats {
					if reads++; reads == 300 {
						close(stop)
					}
					return heapStats{live: c.live, allocated: min(reads-1, c.seconds) * c.perSecond}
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
