//go:build !unix

package rowcache

// reserve allocates memory, and returns a function that frees it.
func reserve(bytes int) ([]byte, func()) { return make([]byte, bytes), func() {} }

// release does nothing for memory on the Go heap.
func release([]byte) {}
