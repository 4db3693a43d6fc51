package child

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// ownProgram returns a path to the running binary, which works even if the file has been replaced.
func ownProgram() (string, error) { return "/proc/self/exe", nil }

// endWithParent makes the kernel kill the child if this process is killed and cannot clean up.
func endWithParent() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }

// adoptOrphans makes this process the parent of its orphaned descendants.
func adoptOrphans() {
	_ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) // supported since Linux 3.4
}

// descendants returns the running descendants of this process. It excludes processes in another session, because a
// daemon starts a session in order to outlive its parent.
func descendants() []int {
	stats, _ := filepath.Glob("/proc/[0-9]*/stat") // the pattern is valid
	var all []processEntry
	stays := make(map[int]bool)
	session, _ := unix.Getsid(0)
	for _, path := range stats {
		stat, err := os.ReadFile(path)
		if err != nil {
			continue // the process has exited
		}
		// The format is "pid (name) state parent group session ...". The name can contain any character.
		var state string
		var r processEntry
		var group, of int
		end := bytes.LastIndexByte(stat, ')')
		if n, _ := fmt.Sscan(string(stat[end+1:]), &state, &r.parent, &group, &of); n < 4 {
			continue
		}
		r.pid, _ = strconv.Atoi(filepath.Base(filepath.Dir(path)))
		all = append(all, r)
		stays[r.pid] = of != session || state == "Z"
	}
	var pids []int
	for _, pid := range descendantsOf(os.Getpid(), all) {
		if !stays[pid] {
			pids = append(pids, pid)
		}
	}
	return pids
}
