// Package inprocess runs a system test with its nodes, commands and clients in one process, on an in-memory
// network and the fake clock of package fakeclock.
//
// The test uses package process as usual, and also runs against real processes: see Test.
//
// The following features need real processes: pausing a node, signals other than SIGTERM, other programs, other builds and
// ClusterConfig.Faults. Clients that the test builds itself must connect through process.Dial.
//
// Each node's data directory is on a simulated disk: see DiskOf.
package inprocess

import (
	"net/http"
	"testing"
	"time"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/tests/process"
)

// Test runs a test in parallel with others. The test cannot call t.Run or t.Parallel, but Test can be called in a subtest.
//
// With FLOTILLA_REAL_PROCESSES or FLOTILLA_SLOW_TESTS set, the same test runs against real processes on the real clock.
func Test(t *testing.T, test func(t *testing.T)) {
	t.Helper()
	fakeclock.Test(t, withBackend(test))
}

// TestAt is like Test, but starts the clock at the given time, and never uses real processes.
func TestAt(t *testing.T, start time.Time, test func(t *testing.T)) {
	t.Helper()
	fakeclock.TestAt(t, start, withBackend(test))
}

func withBackend(test func(t *testing.T)) func(t *testing.T) {
	return func(t *testing.T) {
		t.Helper()
		if fakeclock.Active() {
			b := newBackend()
			t.Cleanup(b.close)
			process.Use(b)
			t.Cleanup(fsync.Replace(syncFile))
			http.DefaultTransport = &http.Transport{DialContext: process.Dial}
		}
		test(t)
	}
}
