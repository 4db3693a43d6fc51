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

// endWithParent does nothing, because only Linux supports it.
func endWithParent() *syscall.SysProcAttr { return &syscall.SysProcAttr{} }

// adoptOrphans does nothing, because only Linux supports it. As a result, descendants misses orphans.
func adoptOrphans() {}

// descendants returns the descendants of this process.
func descendants() []int {
	list := exec.Command("ps", "-A", "-o", "pid=", "-o", "ppid=") //nolint:noctx // ps exits promptly
	listing, err := list.Output()
	if err != nil {
		return nil
	}
	var all []processEntry
	for line := range strings.Lines(string(listing)) {
		var r processEntry
		if n, _ := fmt.Sscan(line, &r.pid, &r.parent); n == 2 && r.pid != list.Process.Pid {
			all = append(all, r)
		}
	}
	return descendantsOf(os.Getpid(), all)
}
