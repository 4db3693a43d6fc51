//go:build !unix

package rowcache

// reserve returns memory, and a function that gives it back.
func reserve(bytes int) ([]byte, func()) { return make([]byte, bytes), func() {} }

// release has nothing to do with memory of Go's.
func release([]byte) {}
