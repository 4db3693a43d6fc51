// Package prefetch asks the CPU to start loading memory into its caches, without waiting for it. A lookup in a large hash table
// spends most of its time waiting for memory. If the next lookups are known, prefetching lets those waits overlap.
//
// Prefetching affects only performance. On CPUs other than amd64 and arm64, it does nothing.
package prefetch

import "unsafe"

// Slice prefetches the elements of s.
func Slice[T any](s []T) {
	if len(s) > 0 {
		lines(unsafe.Pointer(&s[0]), uintptr(len(s))*unsafe.Sizeof(s[0])) //nolint:gosec // the memory is neither read nor written
	}
}
