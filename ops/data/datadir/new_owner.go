package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
)

const newOwnerName = "new-owner.json"

// NewOwner asks a node to create an owner credential. Write access to the data directory is the only proof of authority.
type NewOwner struct {
	Name       string `json:"name"`
	SecretHash []byte `json:"secret_hash"`
}

// RequestOwner leaves a request in the data directory of a node, which may be running. It replaces a pending request.
func RequestOwner(path string, owner NewOwner) error {
	if _, ok, err := Recorded(path); err != nil {
		return err
	} else if !ok {
		return fmt.Errorf("%s is not the data directory of a node", path)
	}
	if err := writeJSON(path, newOwnerName, owner); err != nil {
		return fmt.Errorf("write the request for an owner credential: %w", err)
	}
	// The node must be able to read a file that root has written.
	info, err := os.Stat(filepath.Join(path, identityName))
	if err != nil {
		return err
	}
	if stat, ok := info.Sys().(*syscall.Stat_t); ok && int(stat.Uid) != os.Geteuid() {
		return os.Lchown(filepath.Join(path, newOwnerName), int(stat.Uid), int(stat.Gid))
	}
	return nil
}

// RequestedOwner returns the pending request of RequestOwner, if there is one.
func (d *Dir) RequestedOwner() (owner NewOwner, found bool, err error) { return PendingOwner(d.path) }

// PendingOwner is like RequestedOwner for a directory that another process may have locked.
func PendingOwner(path string) (owner NewOwner, found bool, err error) {
	found, err = readJSON(path, newOwnerName, "request for an owner credential", &owner)
	return owner, found, err
}

// FinishOwner removes a request durably, so that the credential does not come back after it has been deleted. A newer request stays.
func (d *Dir) FinishOwner(name string) error {
	if pending, found, err := d.RequestedOwner(); !found || pending.Name != name {
		return err
	}
	if err := fsync.Remove(filepath.Join(d.path, newOwnerName)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
