package simdisk

import (
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"syscall"
)

const (
	// pageBytes is the unit in which the cache is written back, and sectorBytes the unit that the disk writes atomically.
	pageBytes   = 4096
	sectorBytes = 512
)

// content is the bytes of a file, or the entries of a directory.
type content struct {
	data    []byte
	entries map[string]*inode
}

// An inode is a file or directory, under any number of names.
type inode struct {
	// handle keeps the real inode's number from being reused.
	handle *os.File
	mode   fs.FileMode

	durable content
	// dirty is what was written since the last sync, if writes are tracked. Otherwise the whole file counts as dirty.
	dirty   []span
	tracked bool
	// clean is a directory's entries at its last sync, whether or not that succeeded.
	clean map[string]*inode
}

type span struct{ from, to int64 }

func (n *inode) markDirty(offset int64, bytes int) {
	n.dirty = append(n.dirty, span{offset / pageBytes * pageBytes, (offset + int64(bytes) + pageBytes - 1) / pageBytes * pageBytes})
}

// dirtyUpTo returns the dirty parts of a file of some size.
func (n *inode) dirtyUpTo(size int64) (spans []span) {
	if !n.tracked {
		return []span{{0, size}}
	}
	for _, s := range n.dirty {
		spans = append(spans, span{min(s.from, size), min(s.to, size)})
	}
	return spans
}

func resize(data []byte, size int64) []byte {
	return append(data, make([]byte, max(0, size-int64(len(data))))...)[:size]
}

func numberOf(info fs.FileInfo) uint64 {
	stat, _ := info.Sys().(*syscall.Stat_t)
	return stat.Ino
}

// lookup returns the inode that has a name now. Like the following methods, it needs mu.
func (d *Disk) lookup(path string) (*inode, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if node := d.inodes[numberOf(info)]; node != nil {
		node.mode = info.Mode()
		return node, nil
	}
	node := &inode{durable: content{entries: make(map[string]*inode)}}
	return node, d.bind(node, path)
}

// bind makes a real file the cache of an inode.
func (d *Disk) bind(node *inode, path string) (err error) {
	if node.handle != nil {
		maps.DeleteFunc(d.inodes, func(_ uint64, other *inode) bool { return other == node })
		_ = node.handle.Close()
	}
	if node.handle, err = os.Open(path); err != nil {
		return err
	}
	info, err := node.handle.Stat()
	if err != nil {
		return err
	}
	if node.mode = info.Mode(); d.inodes != nil { // else the power is off, and Boot finds the file
		d.inodes[numberOf(info)] = node
	}
	return nil
}

// list returns the entries that a directory has now.
func (d *Disk) list(path string) (map[string]*inode, error) {
	found, err := os.ReadDir(path)
	if err != nil {
		return nil, ignoreMissing(err)
	}
	entries := make(map[string]*inode, len(found))
	for _, entry := range found {
		entries[entry.Name()], err = d.lookup(filepath.Join(path, entry.Name()))
		if errors.Is(err, fs.ErrNotExist) && entry.Type() != fs.ModeSymlink {
			return d.list(path) // it was renamed or removed through package os meanwhile
		}
		if err != nil {
			return nil, err
		}
	}
	return entries, nil
}

// sync marks an inode's changes clean, and makes them durable unless the sync fails.
func (d *Disk) sync(node *inode, path string, fails bool) error {
	if node.mode.IsDir() {
		return d.syncDir(node, path, fails)
	}
	defer func() { node.dirty = nil }()
	info, err := node.handle.Stat()
	if err != nil || fails {
		return err
	}
	node.durable.data = resize(node.durable.data, info.Size())
	for _, s := range node.dirtyUpTo(info.Size()) {
		if _, err := node.handle.ReadAt(node.durable.data[s.from:s.to], s.from); err != nil && !errors.Is(err, io.EOF) {
			return err
		}
	}
	return nil
}

func (d *Disk) syncDir(dir *inode, path string, fails bool) error {
	now, err := d.list(path)
	if err != nil {
		return err
	}
	if !fails {
		applyChanges(dir.durable.entries, dir.clean, now)
	}
	dir.clean = now
	return nil
}

// applyChanges makes the changes to entries that lead from before to after.
func applyChanges(entries, before, after map[string]*inode) {
	maps.DeleteFunc(entries, func(name string, _ *inode) bool { return before[name] != nil && after[name] == nil })
	for name, node := range after {
		if before[name] != node {
			entries[name] = node
		}
	}
}
