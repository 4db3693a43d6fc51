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

// ownProgram is the program that runs, also when another one is in its place by now.
func ownProgram() (string, error) { return "/proc/self/exe", nil }

// endWithParent has a process killed when this one is, which can end nothing any more.
func endWithParent() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }

// adoptOrphans has processes that lose their parent come to this one, if it is an ancestor.
func adoptOrphans() {
	_ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) // all kernels since 3.4 can
}

// descendants are the processes that come from this one and run, but for those in a session of
// their own: that is how a program says that it wants to outlive who has started it.
func descendants() []int {
	stats, _ := filepath.Glob("/proc/[0-9]*/stat") // the pattern is right
	var all []processEntry
	stays := make(map[int]bool)
	session, _ := unix.Getsid(0)
	for _, path := range stats {
		stat, err := os.ReadFile(path)
		if err != nil {
			continue // it has ended
		}
		// pid (name) state parent group session ...; the name may have anything in it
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
