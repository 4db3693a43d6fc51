package fakeclock

import (
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestBusyLoopExitsWithItsStackAtTheCPULimit(t *testing.T) {
	t.Parallel()
	if Active() {
		defer watchForStalls(10 * time.Millisecond)()
		spin()
	}
	self, err := os.Executable()
	require.NoError(t, err)
	cmd := exec.CommandContext(t.Context(), self, "-test.run=^"+t.Name()+"$", "-test.timeout=5m")
	cmd.Env = append(os.Environ(), childVariable+"="+t.Name(), "GOMAXPROCS=1")
	output, err := cmd.CombinedOutput()
	require.Error(t, err)
	require.Contains(t, string(output), "more than 10ms of CPU time")
	require.Contains(t, string(output), "fakeclock.spin")
}

func spin() {
	for {
		cpuTime()
	}
}
