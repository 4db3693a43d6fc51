//go:build !linux

package child

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
)

func ownProgram() (string, error) { return os.Executable() }

// endWithParent does nothing: only Linux can.
func endWithParent() *syscall.SysProcAttr { return &syscall.SysProcAttr{} }

// adoptOrphans does nothing: only Linux can. Who has lost its parent is not found here.
func adoptOrphans() {}

// descendants are the processes that come from this one.
func descendants() []int {
	list := exec.Command("ps", "-A", "-o", "pid=", "-o", "ppid=") //nolint:noctx // it ends by itself
	listing, err := list.Output()
	if err != nil {
		return nil
	}
	var all []relative
	for line := range strings.Lines(string(listing)) {
		var r relative
		if n, _ := fmt.Sscan(line, &r.pid, &r.parent); n == 2 && r.pid != list.Process.Pid {
			all = append(all, r)
		}
	}
	return below(os.Getpid(), all)
}
