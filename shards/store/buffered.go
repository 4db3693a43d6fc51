package store

import (
	"bufio"
	"errors"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// writeBufferBytes is the size of a write to a table or blob file. Pebble's own buffer has 4 KiB, which costs a system call for
// nearly every block. Compactions can pause only when they write (see pacedFiles), so that wrapper must be outside this one.
const writeBufferBytes = 128 << 10

// bufferedFiles is a file system that combines the writes to tables and blob files. Pebble writes those files sequentially, and
// syncs and closes them before it reads them.
type bufferedFiles struct {
	vfs.FS
	buffers sync.Pool
}

// Create implements vfs.FS.
func (f *bufferedFiles) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.FS.Create(name, category)
	if err != nil || !strings.HasSuffix(name, tableSuffix) && !strings.HasSuffix(name, blobSuffix) {
		return file, err
	}
	buffer, ok := f.buffers.Get().(*bufio.Writer)
	if !ok {
		buffer = bufio.NewWriterSize(nil, writeBufferBytes)
	}
	buffer.Reset(file)
	return &bufferedFile{File: file, buffer: buffer, pool: &f.buffers}, nil
}

// Unwrap implements vfs.FS.
func (f *bufferedFiles) Unwrap() vfs.FS { return f.FS }

// A bufferedFile flushes its buffer before any sync. After a failed write, all later writes and syncs fail too.
type bufferedFile struct {
	vfs.File
	buffer *bufio.Writer // nil once the file is closed
	pool   *sync.Pool
}

// Write implements vfs.File.
func (f *bufferedFile) Write(b []byte) (int, error) { return f.buffer.Write(b) }

// SyncTo implements vfs.File.
func (f *bufferedFile) SyncTo(length int64) (bool, error) {
	if err := f.buffer.Flush(); err != nil {
		return false, err
	}
	return f.File.SyncTo(length)
}

// Sync implements vfs.File.
func (f *bufferedFile) Sync() error {
	if err := f.buffer.Flush(); err != nil {
		return err
	}
	return f.File.Sync()
}

// SyncData implements vfs.File.
func (f *bufferedFile) SyncData() error {
	if err := f.buffer.Flush(); err != nil {
		return err
	}
	return f.File.SyncData()
}

// Close implements vfs.File.
func (f *bufferedFile) Close() error {
	var err error
	if f.buffer != nil {
		err = f.buffer.Flush()
		f.pool.Put(f.buffer)
		f.buffer = nil
	}
	return errors.Join(err, f.File.Close())
}
