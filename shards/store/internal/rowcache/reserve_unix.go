//go:build unix

package rowcache

import "golang.org/x/sys/unix"

// reserve returns memory that Go does not see, and that takes room once it is written.
// The function gives it back.
func reserve(bytes int) ([]byte, func()) {
	memory, err := unix.Mmap(-1, 0, bytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil { // such as a limit to the process's address space
		return make([]byte, bytes), func() {}
	}
	return memory, func() { _ = unix.Munmap(memory) }
}

// release tells that what is in memory, which reserve returned, is not needed. What it holds
// then is not known.
func release(memory []byte) { _ = unix.Madvise(memory, unix.MADV_DONTNEED) }
