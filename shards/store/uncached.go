package store

import "github.com/cockroachdb/pebble/v2/vfs"

// evictBytes is how much of a file is evicted from the page cache at once. Linux evicts only whole folios, which can be this large.
const evictBytes = 2 << 20

// uncachedFiles is a file system that reads from the disk, because the page cache can hide damage. It evicts each part of a file just
// before the first read of that part. The reads cache it again, so other readers miss only that part, and only briefly.
type uncachedFiles struct{ vfs.FS }

// Open implements vfs.FS.
func (f uncachedFiles) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	file, err := f.FS.Open(name, opts...)
	if err != nil || file.Fd() == vfs.InvalidFd {
		return file, err
	}
	return uncachedFile{file, make(map[int64]bool)}, nil
}

// uncachedFile is not safe for concurrent use.
type uncachedFile struct {
	vfs.File
	evicted map[int64]bool // by offset
}

// ReadAt implements vfs.File.
func (f uncachedFile) ReadAt(b []byte, offset int64) (int, error) {
	for part := offset - offset%evictBytes; part < offset+int64(len(b)); part += evictBytes {
		if !f.evicted[part] {
			f.evicted[part] = true
			evictPages(f.Fd(), part, evictBytes)
		}
	}
	return f.File.ReadAt(b, offset)
}
