package simdisk

import (
	"cmp"
	"errors"
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// FS returns the disk's file system.
func (d *Disk) FS() vfs.FS { return fileSystem{vfs.Default, d} }

type fileSystem struct {
	vfs.FS
	disk *Disk
}

// change runs an operation unless the injector fails it. It happens entirely before or after a crash.
func (f fileSystem) change(kind Kind, name string, do func() error) error {
	if err := f.disk.inject(kind, name); err != nil {
		return err
	}
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	return do()
}

func (f fileSystem) open(name string, open func() (vfs.File, error)) (vfs.File, error) {
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	opened, err := open()
	if err != nil || !f.disk.Holds(name) {
		return opened, err
	}
	info, err := opened.Stat()
	node, lookupErr := f.disk.lookup(name)
	if err := cmp.Or(err, lookupErr); err != nil {
		return nil, errors.Join(err, opened.Close())
	}
	node.tracked = true
	return &file{File: opened, disk: f.disk, node: node, name: name, size: info.Size()}, nil
}

// Create implements vfs.FS.
func (f fileSystem) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := f.disk.inject(Create, name); err != nil {
		return nil, err
	}
	return f.open(name, func() (vfs.File, error) { return f.FS.Create(name, category) })
}

// OpenReadWrite implements vfs.FS.
func (f fileSystem) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return f.open(name, func() (vfs.File, error) { return f.FS.OpenReadWrite(name, category, opts...) })
}

// OpenDir implements vfs.FS.
func (f fileSystem) OpenDir(name string) (vfs.File, error) {
	return f.open(name, func() (vfs.File, error) { return f.FS.OpenDir(name) })
}

// MkdirAll implements vfs.FS.
func (f fileSystem) MkdirAll(dir string, perm os.FileMode) error {
	return f.change(Create, dir, func() error { return f.FS.MkdirAll(dir, perm) })
}

// Link implements vfs.FS.
func (f fileSystem) Link(from, to string) error {
	return f.change(Create, to, func() error { return f.FS.Link(from, to) })
}

// Rename implements vfs.FS.
func (f fileSystem) Rename(from, to string) error {
	return f.change(Rename, from, func() error { return f.FS.Rename(from, to) })
}

// Remove implements vfs.FS.
func (f fileSystem) Remove(name string) error {
	return f.change(Remove, name, func() error { return f.FS.Remove(name) })
}

// RemoveAll implements vfs.FS.
func (f fileSystem) RemoveAll(name string) error {
	return f.change(Remove, name, func() error { return f.FS.RemoveAll(name) })
}

// GetDiskUsage implements vfs.FS.
func (f fileSystem) GetDiskUsage(path string) (vfs.DiskUsage, error) {
	usage, err := f.FS.GetDiskUsage(path)
	usage.AvailBytes = cmp.Or(f.disk.FreeBytes.Load(), usage.AvailBytes)
	if f.disk.Full.Load() {
		usage.AvailBytes, usage.UsedBytes = 0, usage.TotalBytes
	}
	return usage, err
}

// Unwrap implements vfs.FS.
func (f fileSystem) Unwrap() vfs.FS { return f.FS }

// A file is open for writing, by one goroutine at a time.
type file struct {
	vfs.File
	disk *Disk
	node *inode
	name string
	// offset is where Write continues.
	offset, size int64
}

// Write implements vfs.File.
func (f *file) Write(b []byte) (int, error) {
	n, err := f.WriteAt(b, f.offset)
	f.offset += int64(n)
	return n, err
}

// WriteAt implements vfs.File. A write that fails stops halfway.
func (f *file) WriteAt(b []byte, offset int64) (int, error) {
	kind := Write
	if offset+int64(len(b)) > f.size {
		kind = Append
	}
	injected := f.disk.inject(kind, f.name)
	if injected != nil {
		b = b[:len(b)/2]
	}
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	n, err := f.File.WriteAt(b, offset)
	if f.size = max(f.size, offset+int64(n)); f.disk.revert == nil {
		f.node.markDirty(offset, n)
	}
	return n, cmp.Or(injected, err)
}

// Sync implements vfs.File.
func (f *file) Sync() error { return f.disk.injectAndSync(f.node, f.name) }

// SyncData implements vfs.File.
func (f *file) SyncData() error { return f.Sync() }

// SyncTo implements vfs.File. Like sync_file_range, it makes nothing durable.
func (*file) SyncTo(int64) (fullSync bool, err error) { return false, nil }
