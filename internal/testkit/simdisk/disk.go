// Package simdisk simulates a disk that can lose power, fail, stall, fill up and corrupt files. It is never part of the product.
//
// A real directory plays the page cache, so file locks, creation times and package os work as usual. The disk keeps in memory what
// has been synced. It sees writes and syncs through FS, and the syncs of package fsync through Sync.
//
// It promises only what POSIX does. Content is durable after a sync of the file, and a name after a sync of its directory.
// A failed sync behaves as on Linux: the change stays readable, and no later sync writes it unless it is made again.
//
//	Boot ──▶ the process runs ──▶ Crash ──▶ its goroutines shut down ──▶ Revert ──▶ LosePower (optional) ──▶ Boot
package simdisk

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
)

// A Kind is a type of operation that changes the disk.
type Kind string

// The kinds of operations.
const (
	Create  Kind = "create"
	Write   Kind = "write"
	Append  Kind = "append" // a write that needs free space
	Sync    Kind = "sync"
	SyncDir Kind = "sync directory"
	Rename  Kind = "rename"
	Remove  Kind = "remove"
)

// An Op is an operation that is about to happen.
type Op struct {
	Kind Kind
	// Path is relative to the disk's root.
	Path string
	// Crashed is closed when the process crashes, which must end a stall.
	Crashed <-chan struct{}
}

// An Injector is called before each operation, on its goroutine. It can return an error to fail it, block to stall it, or call Crash.
type Injector func(Op) error

// A Disk holds the files below one directory. It is safe for concurrent use.
type Disk struct {
	root string
	// Full makes FS report that there is no free space. An Injector decides which operations fail.
	Full atomic.Bool
	// FreeBytes is the free space that FS reports otherwise, unless it is 0.
	FreeBytes atomic.Uint64

	mu       sync.Mutex
	injector Injector
	// inodes is by the numbers of the real inodes. It is nil until Boot, and after a power loss.
	inodes  map[uint64]*inode
	onCrash func()
	crashed chan struct{}
	// revert is set from Crash until Revert.
	revert func() error
}

// New returns the disk of a directory, which need not exist yet.
func New(root string) *Disk { return &Disk{root: root} }

// Holds reports whether a path is on the disk.
func (d *Disk) Holds(path string) bool {
	return path == d.root || strings.HasPrefix(path, d.root+string(filepath.Separator))
}

// Inject replaces the injector. nil removes it.
func (d *Disk) Inject(injector Injector) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.injector = injector
}

// Boot is called before a process starts. onCrash must cut that process off from the network, without waiting for it.
// The first time, and after a power loss, the existing files count as durable.
func (d *Disk) Boot(onCrash func()) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.onCrash, d.crashed = onCrash, make(chan struct{})
	if d.inodes != nil {
		return nil
	}
	d.inodes = make(map[uint64]*inode)
	return ignoreMissing(filepath.WalkDir(d.root, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		node, err := d.lookup(path)
		if err != nil {
			return err
		}
		return d.sync(node, path, false)
	}))
}

// Sync replaces (*os.File).Sync for a file on the disk.
func (d *Disk) Sync(file *os.File) error {
	d.mu.Lock()
	node, err := d.lookup(file.Name())
	d.mu.Unlock()
	if err != nil {
		return err
	}
	return d.injectAndSync(node, file.Name())
}

// Close releases the disk's file descriptors.
func (d *Disk) Close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.forget()
}

func (d *Disk) forget() {
	for _, node := range d.inodes {
		_ = node.handle.Close()
	}
	d.inodes = nil
}

// inject asks the injector about an operation. Those of a crashed process always succeed.
func (d *Disk) inject(kind Kind, path string) error {
	d.mu.Lock()
	injector, crashed, running := d.injector, d.crashed, d.revert == nil
	d.mu.Unlock()
	if injector == nil || !running {
		return nil
	}
	if err := injector(Op{kind, filepath.Join(".", strings.TrimPrefix(path, d.root)), crashed}); err != nil {
		return &fs.PathError{Op: string(kind), Path: path, Err: err}
	}
	return nil
}

func (d *Disk) injectAndSync(node *inode, path string) error {
	kind := Sync
	d.mu.Lock() // a sync of the parent directory updates the mode
	if node.mode.IsDir() {
		kind = SyncDir
	}
	d.mu.Unlock()
	injected := d.inject(kind, path)
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.revert != nil {
		return nil
	}
	return errors.Join(injected, d.sync(node, path, injected != nil))
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
