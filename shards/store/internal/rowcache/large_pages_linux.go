package rowcache

import "golang.org/x/sys/unix"

// preferLargePages requests 2 MiB huge pages. A failure affects only performance.
func preferLargePages(memory []byte) { _ = unix.Madvise(memory, unix.MADV_HUGEPAGE) }
