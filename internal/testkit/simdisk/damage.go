package simdisk

import (
	"errors"
	"os"
	"path/filepath"
)

// Damage affects the cache and the disk alike, so a running process can meet it.

// FlipBit inverts one bit of a file, counted from its start.
func (d *Disk) FlipBit(path string, bit int64) error {
	return d.damage(path, func(node *inode) error {
		at, mask := bit/8, byte(1)<<(bit%8)
		var b [1]byte
		if _, err := node.handle.ReadAt(b[:], at); err != nil {
			return err
		}
		if at < int64(len(node.durable.data)) {
			node.durable.data[at] ^= mask
		}
		file, err := os.OpenFile(path, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		_, err = file.WriteAt([]byte{b[0] ^ mask}, at)
		return errors.Join(err, file.Close())
	})
}

// Truncate shortens a file.
func (d *Disk) Truncate(path string, size int64) error {
	return d.damage(path, func(node *inode) error {
		node.durable.data = node.durable.data[:min(size, int64(len(node.durable.data)))]
		return os.Truncate(path, size)
	})
}

// Delete removes a file.
func (d *Disk) Delete(path string) error {
	return d.damage(filepath.Dir(path), func(dir *inode) error {
		delete(dir.durable.entries, filepath.Base(path))
		return os.Remove(path)
	})
}

func (d *Disk) damage(path string, change func(*inode) error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	node, err := d.lookup(path)
	if err != nil {
		return err
	}
	return change(node)
}
