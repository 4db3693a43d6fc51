package yield

import "syscall"

// Thread lets the kernel run another thread on this CPU.
func Thread() { _, _, _ = syscall.Syscall(syscall.SYS_SCHED_YIELD, 0, 0, 0) } // the system call cannot fail
