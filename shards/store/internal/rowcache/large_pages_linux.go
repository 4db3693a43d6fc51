package rowcache

import "golang.org/x/sys/unix"

// preferLargePages requests 2 MiB huge pages. A failure affects only performance.
func preferLargePages(memory []byte) { _ = unix.Madvise(memory, unix.MADV_HUGEPAGE) }

// convertToLargePages is preferLargePages for memory that is in use. Before Linux 6.1, the kernel converts it later.
func convertToLargePages(memory []byte) {
	preferLargePages(memory)
	_ = unix.Madvise(memory, unix.MADV_COLLAPSE)
}
