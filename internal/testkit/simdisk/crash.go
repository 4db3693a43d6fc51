package simdisk

import (
	"bytes"
	"errors"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
)

// An image is the content of each inode at one moment.
type image map[*inode]content

// Crash has the effect of kill -9 at this instant. A test cannot kill goroutines, so their operations still succeed, and Revert undoes them.
func (d *Disk) Crash() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.revert != nil || d.onCrash == nil {
		return
	}
	d.onCrash()
	close(d.crashed)
	root, cached, err := d.readCache()
	d.revert = func() error {
		if err != nil {
			return ignoreMissing(err)
		}
		return d.restore(root, d.root, func(n *inode) content { return cached[n] }, map[*inode]string{})
	}
}

// Revert is called when the process has ended. If it crashed, the files return to that moment. Unsynced changes stay in the cache.
func (d *Disk) Revert() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	revert := d.revert
	if d.revert, d.onCrash = nil, nil; revert == nil {
		return nil
	}
	return revert()
}

// LosePower drops the cache while no process runs. random decides which unsynced changes have reached the disk; with nil, none has.
func (d *Disk) LosePower(random *rand.Rand) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.inodes == nil {
		return nil
	}
	defer d.forget()
	root, cached, err := d.readCache()
	if err != nil {
		return err
	}
	return d.restore(root, d.root, func(n *inode) content {
		switch now, exists := cached[n]; {
		case random == nil || !exists || random.IntN(3) == 0:
			return n.durable
		case n.mode.IsDir():
			return content{entries: n.survivingEntries(now.entries, random)}
		default:
			return content{data: n.survivingData(now.data, random)}
		}
	}, map[*inode]string{})
}

// survivingData returns a file with all of its dirty sectors, or any subset: a disk writes them in any order.
func (n *inode) survivingData(cached []byte, random *rand.Rand) []byte {
	size, torn := int64(len(cached)), random.IntN(3) > 0
	if grown := size - int64(len(n.durable.data)); grown > 0 && torn && random.IntN(2) == 0 {
		size -= random.Int64N(grown + 1)
	}
	data := resize(slices.Clone(n.durable.data), size)
	for _, s := range n.dirtyUpTo(size) {
		for at := s.from; at < s.to; at += sectorBytes {
			if !torn || random.IntN(2) == 0 {
				copy(data[at:min(at+sectorBytes, s.to)], cached[at:])
			}
		}
	}
	return data
}

// survivingEntries returns a directory with any subset of its unsynced changes. A rename is atomic.
func (n *inode) survivingEntries(cached map[string]*inode, random *rand.Rand) map[string]*inode {
	after := make(map[string]*inode)
	maps.Copy(after, n.clean)
	for _, name := range slices.Sorted(maps.Keys(cached)) {
		if node := cached[name]; n.clean[name] != node && random.IntN(2) == 0 {
			maps.DeleteFunc(after, func(old string, other *inode) bool { return other == node && cached[old] != node })
			after[name] = node
		}
	}
	remaining := slices.Collect(maps.Values(cached))
	for _, name := range slices.Sorted(maps.Keys(n.clean)) {
		if cached[name] == nil && !slices.Contains(remaining, n.clean[name]) && random.IntN(2) == 0 {
			delete(after, name)
		}
	}
	entries := maps.Clone(n.durable.entries)
	applyChanges(entries, n.clean, after)
	return entries
}

// readCache reads all files. Like the following methods, it needs mu.
func (d *Disk) readCache() (*inode, image, error) {
	root, err := d.lookup(d.root)
	if err != nil {
		return nil, nil, err
	}
	cached := make(image)
	return root, cached, d.read(root, d.root, cached)
}

func (d *Disk) read(node *inode, path string, into image) error {
	if !node.mode.IsDir() {
		data, err := node.readAll()
		into[node] = content{data: data}
		return err
	}
	entries, err := d.list(path)
	into[node] = content{entries: entries}
	for name, child := range entries {
		err = errors.Join(err, d.read(child, filepath.Join(path, name), into))
	}
	return err
}

func (n *inode) readAll() ([]byte, error) {
	info, err := n.handle.Stat()
	if err != nil {
		return nil, err
	}
	data := make([]byte, info.Size())
	read, err := n.handle.ReadAt(data, 0)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return data[:read], err
}

// restore gives a path an inode, with the content that want returns. Real files stay in place where they can, because a node
// recognizes a copy of its data directory by their creation times. restored has the path of each file so far, for hard links.
func (d *Disk) restore(node *inode, path string, want func(*inode) content, restored map[*inode]string) error {
	if first, linked := restored[node]; linked {
		return errors.Join(os.RemoveAll(path), os.Link(first, path))
	}
	if present, _ := d.lookup(path); present != node {
		if err := d.recreate(node, path); err != nil {
			return err
		}
	}
	wanted := want(node)
	if !node.mode.IsDir() {
		restored[node] = path
		if data, err := node.readAll(); err != nil || bytes.Equal(data, wanted.data) {
			return err
		}
		return os.WriteFile(path, wanted.data, node.mode)
	}
	present, err := os.ReadDir(path)
	for _, entry := range present {
		if wanted.entries[entry.Name()] == nil {
			err = errors.Join(err, os.RemoveAll(filepath.Join(path, entry.Name())))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(wanted.entries)) {
		err = errors.Join(err, d.restore(wanted.entries[name], filepath.Join(path, name), want, restored))
	}
	return err
}

func (d *Disk) recreate(node *inode, path string) error {
	if node.mode.IsDir() {
		return errors.Join(os.RemoveAll(path), os.Mkdir(path, node.mode.Perm()), d.bind(node, path))
	}
	return errors.Join(os.RemoveAll(path), os.WriteFile(path, nil, node.mode), d.bind(node, path))
}
