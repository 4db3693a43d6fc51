//go:build amd64 || arm64

package prefetch

import "unsafe"

// lines prefetches the 64-byte cache lines that overlap a range of memory.
//
//go:noescape
func lines(start unsafe.Pointer, size uintptr)
