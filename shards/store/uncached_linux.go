package store

import "golang.org/x/sys/unix"

func evictPages(fd uintptr, offset, length int64) {
	_ = unix.Fadvise(int(fd), offset, length, unix.FADV_DONTNEED) // if it fails, the cached pages are read
}
