// Package inprocess runs a system test with its nodes, commands and clients in one process, on an in-memory
// network and the fake clock of testing/synctest. The clock advances only when every goroutine waits, so a
// timeout takes no real time and does not depend on the machine's load.
//
// The test uses package process as usual, and also runs against real processes: see Test.
//
// These need real processes: pausing a node, signals other than SIGTERM, other programs, other builds and
// ClusterConfig.Faults. Kill leaves the store and the Raft logs as kill -9 would, but never interrupts a write
// to them. Clients that the test builds itself must connect through process.Dial.
//
// Waiting for a sync.Mutex stops the fake clock. If code holds a mutex while it waits for a timer or a client,
// the test fails with the stacks of the waiting goroutines. See ops/decisions/0011.
package inprocess

import (
	"bytes"
	"flag"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/process"
)

// childVariable holds the name of the test that a child process runs.
const childVariable = "FLOTILLA_INPROCESS_TEST"

// Test runs a test in parallel with others. The test cannot call t.Run or t.Parallel, but Test can be called in a subtest.
//
// With FLOTILLA_REAL_PROCESSES or FLOTILLA_SLOW_TESTS set, the same test runs against real processes on the real clock.
func Test(t *testing.T, test func(t *testing.T)) {
	t.Helper()
	t.Parallel()
	switch {
	case os.Getenv(childVariable) == t.Name():
		runBubble(t, test)
	case process.Slow() || os.Getenv("FLOTILLA_REAL_PROCESSES") != "":
		test(t)
	default:
		runChild(t)
	}
}

// runChild runs the test in a copy of the test binary. A bubble needs its own process, because libraries pool
// channels globally, and a channel belongs to the bubble that created it.
func runChild(t *testing.T) {
	t.Helper()
	var pattern []string
	for part := range strings.SplitSeq(t.Name(), "/") {
		pattern = append(pattern, "^"+regexp.QuoteMeta(part)+"$")
	}
	args := []string{"-test.run=" + strings.Join(pattern, "/"), "-test.v"}
	for _, name := range []string{"test.gocoverdir", "test.timeout"} {
		if f := flag.Lookup(name); f.Value.String() != f.DefValue {
			args = append(args, "-"+name+"="+f.Value.String())
		}
	}
	self, err := os.Executable()
	require.NoError(t, err)
	cmd := exec.CommandContext(t.Context(), self, args...)
	// One thread wastes no time on waking others. Tests run in parallel instead.
	cmd.Env = append(os.Environ(), childVariable+"="+t.Name(), "GOMAXPROCS=1", "GOGC=400", "FLOTILLA_SEED="+os.Getenv("FLOTILLA_SEED"))
	process.EndWithTest(cmd)
	var printed bytes.Buffer
	cmd.Stdout, cmd.Stderr = &printed, &printed
	require.NoError(t, cmd.Start())
	_ = syscall.Setpriority(syscall.PRIO_PROCESS, cmd.Process.Pid, 5) // tests on the real clock go first
	err = cmd.Wait()
	output := printed.Bytes()
	t.Logf("%s\nCPU time: %s", output, (cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()).Round(time.Millisecond))
	require.NoError(t, err)
	if strings.Contains(string(output), "--- SKIP: "+t.Name()+" ") {
		t.SkipNow()
	}
	require.Contains(t, string(output), "--- PASS: "+t.Name()+" ", "the child process did not run the test")
}

func runBubble(t *testing.T, test func(t *testing.T)) {
	t.Helper()
	defer watchForStalls()()
	now := time.Now()
	synctest.Test(t, func(t *testing.T) {
		<-time.After(time.Until(now)) // the fake clock starts in 2000, but files get the real time
		b := newBackend()
		process.Use(b)
		transport := &http.Transport{DialContext: process.Dial}
		http.DefaultTransport = transport
		t.Cleanup(func() { // the last one to run
			b.close()
			<-time.After(time.Minute) // a goroutine that is left after this has leaked, and fails the test
		})
		test(t)
	})
}
