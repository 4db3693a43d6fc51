package harness

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Go servers make system calls directly, so a preloaded library cannot intercept their syncs. Instead, a seccomp filter hands
// fsync and fdatasync to another process, which resumes them after the delay.
const (
	// DelaySyncsCommand is the argument that makes this binary exec a server with delayed syncs. The delay and the server's command
	// line follow.
	DelaySyncsCommand = "delay-syncs"
	// HoldSyncsCommand is the argument that makes this binary the process that delays the syncs. The delay follows.
	HoldSyncsCommand = "hold-syncs"
	// syncCountFile is the file in the server's directory in which the HoldSyncs process records the number of syncs.
	syncCountFile = "sync-count"
)

// DelaySyncs replaces this process with a program whose syncs are delayed.
func DelaySyncs(delay string, program ...string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	runtime.LockOSThread() // the filter applies only to this thread and its descendants
	listener, err := filterSyncs()
	if err != nil {
		return fmt.Errorf("hold up syncs, which needs Linux 5.19: %w", err)
	}
	holder := exec.Command(self, HoldSyncsCommand, delay)
	holder.Stderr = os.Stderr
	holder.ExtraFiles = []*os.File{listener}
	holder.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := holder.Start(); err != nil {
		return err
	}
	// The parent-death signal is per thread, so set it again on the thread that will exec the program.
	if err := unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(syscall.SIGKILL), 0, 0, 0); err != nil {
		return err
	}
	return syscall.Exec(program[0], program, os.Environ())
}

// filterSyncs makes the kernel notify the listener of each fsync and fdatasync, and block the call until it responds.
func filterSyncs() (listener *os.File, err error) {
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil { // required for seccomp filters
		return nil, err
	}
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: 0}, // the number of the system call
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_FSYNC, Jt: 2},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER,
		unix.SECCOMP_FILTER_FLAG_NEW_LISTENER|unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return nil, errno
	}
	return os.NewFile(fd, "syncs"), nil
}

// syncNotice is seccomp_notif, which describes a blocked system call.
type syncNotice struct {
	id         uint64
	pid, flags uint32
	_          [64]byte // the call's number and arguments
}

// syncAnswer is seccomp_notif_resp.
type syncAnswer struct {
	id    uint64
	_     int64
	_     int32
	flags uint32
}

// HoldSyncs resumes each sync after a delay. It ignores signals to its process group, and exits only with the server.
func HoldSyncs(delay string) error {
	signal.Ignore(syscall.SIGTERM, syscall.SIGINT)
	held, err := time.ParseDuration(delay)
	if err != nil {
		return err
	}
	const listener = 3 // the first of ExtraFiles
	counter, err := os.Create(syncCountFile)
	if err != nil {
		return err
	}
	defer counter.Close()
	for count := uint64(0); ; {
		var notice syncNotice
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&notice)))
		if errors.Is(errno, unix.EINTR) || errors.Is(errno, unix.ENOENT) { // interrupted, or the thread that called fsync has exited
			continue
		}
		if errno != 0 {
			return fmt.Errorf("hold up syncs: %w", errno)
		}
		count++
		if _, err := counter.WriteAt(binary.BigEndian.AppendUint64(nil, count), 0); err != nil {
			return err
		}
		time.AfterFunc(held, func() {
			answer := syncAnswer{id: notice.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
			// This ioctl fails only if the thread that called fsync has exited.
			_, _, _ = unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&answer)))
		})
	}
}

// Syncs returns how often the server has called fsync or fdatasync. They are counted only if it has a syncDelay.
func (s *Server) Syncs() uint64 {
	count, _ := os.ReadFile(filepath.Join(s.Dir, syncCountFile))
	if len(count) < 8 {
		return 0
	}
	return binary.BigEndian.Uint64(count)
}
