package inprocess

import (
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/flotillakv/flotilla/tests/process"
)

// clocks maps each node's data directory to its *wallClock.
var clocks sync.Map

// processStart has a monotonic reading, unlike the times of the fake clock.
var processStart = time.Now()

// A wallClock is the system clock of one node.
type wallClock struct{ offsetSeconds atomic.Int64 }

// StepClock moves a node's wall clock by whole seconds. Its monotonic clock is not affected. Real processes ignore it.
func StepClock(node *process.Process, by time.Duration) {
	clockAt(node.DataDir).offsetSeconds.Add(int64(by / time.Second))
}

func clockAt(dataDir string) *wallClock {
	stored, _ := clocks.LoadOrStore(dataDir, new(wallClock))
	clock, _ := stored.(*wallClock)
	return clock
}

// now returns the current time plus the offset. It edits the wall-clock seconds inside the time.Time directly, because Time.Add would also
// move the monotonic reading.
func (c *wallClock) now() time.Time {
	now := processStart.Add(time.Since(processStart.Round(0)))
	*(*uint64)(unsafe.Pointer(&now)) += uint64(c.offsetSeconds.Load()) << 30
	return now
}
