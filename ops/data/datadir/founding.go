package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
)

// foundingName is a marker file that exists from when a node is chosen to create a cluster until its first replica
// runs. It distinguishes that node from one that was about to join, which must not create a cluster.
const foundingName = "founding"

// BeginFounding records in a new directory that its node will create a cluster.
func BeginFounding(path string) error {
	if err := fsync.MkdirAll(path); err != nil {
		return fmt.Errorf("create the data directory: %w", err)
	}
	if err := WriteSecret(filepath.Join(path, foundingName), nil); err != nil {
		return fmt.Errorf("write the bootstrap marker: %w", err)
	}
	return nil
}

// IsFounding reports whether the marker of BeginFounding exists.
func (d *Dir) IsFounding() bool {
	_, err := os.Stat(filepath.Join(d.path, foundingName))
	return err == nil
}

// EndFounding removes the marker of BeginFounding, if it exists.
func EndFounding(path string) error {
	err := fsync.Remove(filepath.Join(path, foundingName))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the bootstrap marker: %w", err)
	}
	return nil
}
