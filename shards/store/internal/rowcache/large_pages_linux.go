package rowcache

import "golang.org/x/sys/unix"

// preferLargePages asks for memory in pieces of 2 MiB, where the system has them. It is a wish: without, all is slower.
func preferLargePages(memory []byte) { _ = unix.Madvise(memory, unix.MADV_HUGEPAGE) }
