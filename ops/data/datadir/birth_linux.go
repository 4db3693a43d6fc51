package datadir

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// birthOf returns a file's creation time, or "" if it is unavailable. Copying a file never preserves it.
func birthOf(path string) string {
	var stat unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_BTIME, &stat)
	if err != nil || stat.Mask&unix.STATX_BTIME == 0 { // some sandboxes block the call
		return ""
	}
	return fmt.Sprintf("%d.%09d", stat.Btime.Sec, stat.Btime.Nsec)
}
