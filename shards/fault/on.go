//go:build faults

package fault

import (
	"encoding/json"
	"os"
	"sync/atomic"
	"time"
	"unsafe"
)

// lookEvery is how often the file is looked at, at most.
const lookEvery = 50 * time.Millisecond

// settings are what is wrong at present.
type settings struct {
	SyncDelayMS      int64 `json:"sync_delay_ms"`
	ClockStepSeconds int64 `json:"clock_step_seconds"`
	StaleReads       bool  `json:"stale_reads"`
	UnfencedPuts     bool  `json:"unfenced_puts"`
}

//nolint:gochecknoglobals // like the disk and the clock, they are the process's own
var (
	file   = os.Getenv("FLOTILLA_FAULTS")
	start  = time.Now()
	looked atomic.Int64 // when the file was looked at, since start; 0 is never
	known  atomic.Pointer[settings]
	bug    atomic.Pointer[func(dir string, key []byte) error]
)

// Enabled reports whether the process was given a faults file. If not, it behaves like a build without faults.
func Enabled() bool { return file != "" }

// present returns the settings, which are at most lookEvery old.
func present() settings {
	if !Enabled() {
		return settings{}
	}
	last, now := looked.Load(), int64(time.Since(start))
	if (last == 0 || now-last > int64(lookEvery)) && looked.CompareAndSwap(last, now) {
		known.Store(read(file))
	}
	if s := known.Load(); s != nil {
		return *s
	}
	return settings{}
}

// read reads a file. A test sees that it was not understood: nothing is wrong then.
func read(path string) *settings {
	s := &settings{}
	data, err := os.ReadFile(path)
	if err != nil || json.Unmarshal(data, s) != nil {
		return &settings{}
	}
	return s
}

// Now is the time, on a clock that was set.
func Now() time.Time { return step(time.Now(), present().ClockStepSeconds) }

// step sets the wall clock of a time and leaves its monotonic clock alone, as it is
// when a machine's clock is set. There is no function for that: Add moves both. The
// wall clock's seconds are what is above the lowest 30 bits of a time's first word.
func step(t time.Time, seconds int64) time.Time {
	*(*uint64)(unsafe.Pointer(&t)) += uint64(seconds) << 30 //nolint:gosec // see above; a test holds it to that
	return t
}

// StaleReads is whether linearizable reads are served without asking the leader:
// the bug that a checker must find.
func StaleReads() bool { return present().StaleReads }

// UnfencedPuts is whether puts are written as if they had no fence: so whoever has lost
// a lock writes on.
func UnfencedPuts() bool { return present().UnfencedPuts }

// BeforeSync waits for as long as a sync of the disk is late.
func BeforeSync() {
	if delay := present().SyncDelayMS; delay > 0 {
		<-time.After(time.Duration(delay) * time.Millisecond)
	}
}

// PlantBug sets the function that BeforeEvent calls, for the nodes in the test's own process. It may fail or panic.
func PlantBug(f func(dir string, key []byte) error) { bug.Store(&f) }

// BeforeEvent is called when a command changes a key in the store in a directory. The new version is already in the batch.
func BeforeEvent(dir string, key []byte) error {
	if f := bug.Load(); f != nil {
		return (*f)(dir, key)
	}
	return nil
}
