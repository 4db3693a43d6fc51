// Package fakeclock runs tests that use Raft, Pebble or gRPC on the fake clock of testing/synctest. The clock advances
// only when every goroutine waits, so a timeout takes no real time and does not depend on the machine's load.
//
// Each test gets its own process, because those libraries pool channels globally, and a channel belongs to the
// synctest bubble that created it. Other tests can call synctest.Test directly.
//
// A loop that never waits stops the clock, and so does waiting for a sync.Mutex or a real socket. The test then
// fails with the stacks of the goroutines. See ops/decisions/0011.
package fakeclock

import (
	"flag"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// childVariable holds the name of the test that a child process runs.
const childVariable = "FLOTILLA_INPROCESS_TEST"

// cpuTimeMax ends a busy loop, however long the whole run may take. A limit on elapsed time would depend on the machine's load.
const cpuTimeMax = 10 * time.Minute

// Test runs a test on the fake clock, in parallel with others. The test cannot call t.Run or t.Parallel, but Test can be
// called in a subtest. Code outside the call runs in both processes.
//
// With FLOTILLA_REAL_PROCESSES or FLOTILLA_SLOW_TESTS set, the same test runs on the real clock.
func Test(t *testing.T, test func(t *testing.T)) {
	t.Helper()
	t.Parallel()
	switch {
	case Active():
		runBubble(t, time.Now(), test) // files get the real time
	case os.Getenv("FLOTILLA_SLOW_TESTS") != "" || os.Getenv("FLOTILLA_REAL_PROCESSES") != "":
		test(t)
	default:
		runChild(t)
	}
}

// TestAt is like Test, but starts the clock at the given time, and never uses the real clock.
func TestAt(t *testing.T, start time.Time, test func(t *testing.T)) {
	t.Helper()
	t.Parallel()
	if Active() {
		runBubble(t, start, test)
	} else {
		runChild(t)
	}
}

// Active reports whether this process runs a test on the fake clock.
func Active() bool { return TestName() != "" }

// TestName returns the full name of the test that this process runs on the fake clock, or "".
func TestName() string { return os.Getenv(childVariable) }

// runChild runs the test in a copy of the test binary.
func runChild(t *testing.T) {
	t.Helper()
	var pattern []string
	for part := range strings.SplitSeq(t.Name(), "/") {
		pattern = append(pattern, "^"+regexp.QuoteMeta(part)+"$")
	}
	args := []string{"-test.run=" + strings.Join(pattern, "/"), "-test.v"}
	if dir := flag.Lookup("test.gocoverdir").Value.String(); dir != "" {
		args = append(args, "-test.gocoverdir="+dir)
	}
	if deadline, ok := t.Deadline(); ok { // the child times out first, because its stacks show the cause
		args = append(args, "-test.timeout="+(time.Until(deadline)*9/10).String())
	}
	self, err := os.Executable()
	require.NoError(t, err)
	cmd := exec.CommandContext(t.Context(), self, args...) //nolint:gosec // this test binary
	// One thread wastes no time on waking others. Reading the seed here makes it an input of the test cache.
	cmd.Env = append(os.Environ(), childVariable+"="+t.Name(), "GOMAXPROCS=1", "FLOTILLA_SEED="+os.Getenv("FLOTILLA_SEED"))
	_, err = cmd.StdinPipe() // see exitWithParent
	require.NoError(t, err)
	output, err := cmd.CombinedOutput()
	require.NotNil(t, cmd.ProcessState, "start the child process: %v", err)
	t.Logf("%s\nCPU time: %s", output, (cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()).Round(time.Millisecond))
	require.NoError(t, err)
	if strings.Contains(string(output), "--- SKIP: "+t.Name()+" ") {
		t.SkipNow()
	}
	require.Contains(t, string(output), "--- PASS: "+t.Name()+" ", "the child process did not run the test")
}

func runBubble(t *testing.T, start time.Time, test func(t *testing.T)) {
	t.Helper()
	go exitWithParent()
	defer watchForStalls(cpuTimeMax)()
	synctest.Test(t, func(t *testing.T) {
		<-time.After(time.Until(start))                 // the fake clock starts in 2000
		t.Cleanup(func() { <-time.After(time.Minute) }) // a goroutine that is left after this has leaked, and fails the test
		test(t)
	})
}

// exitWithParent exits when the pipe from the parent process closes, which happens even if the parent is killed.
func exitWithParent() {
	if info, err := os.Stdin.Stat(); err == nil && info.Mode()&os.ModeNamedPipe != 0 {
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(1)
	}
}
