package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/flotillakv/flotilla/internal/fsync"
)

// foundingName is a file that is there from when a node is chosen to make a cluster until
// its first replica runs. Without it, a directory of that time looks like one of a node that
// was about to join, which must not make a cluster.
const foundingName = "founding"

// BeginFounding notes in a directory that is new that its node is to make a cluster.
func BeginFounding(path string) error {
	if err := fsync.MkdirAll(path); err != nil {
		return fmt.Errorf("make the data directory: %w", err)
	}
	if err := WriteSecret(filepath.Join(path, foundingName), nil); err != nil {
		return fmt.Errorf("note that the node makes the cluster: %w", err)
	}
	return nil
}

// IsFounding reports whether BeginFounding was called, and EndFounding not since.
func (d *Dir) IsFounding() bool {
	_, err := os.Stat(filepath.Join(d.path, foundingName))
	return err == nil
}

// EndFounding takes back what BeginFounding has noted, if anything.
func EndFounding(path string) error {
	err := fsync.Remove(filepath.Join(path, foundingName))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("note that the node makes no cluster: %w", err)
	}
	return nil
}
