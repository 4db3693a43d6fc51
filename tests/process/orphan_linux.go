package process

import (
	"os/exec"
	"syscall"
)

// endWithParent kills the child if the test binary exits without running its cleanups, as it does after a timeout. The child
// gets its own process group, because the kernel can send SIGHUP to an entire orphaned group that contains a stopped process,
// such as a paused node.
func endWithParent(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
}
