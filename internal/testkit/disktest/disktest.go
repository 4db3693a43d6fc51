// Package disktest runs a task on a simulated disk on which one chosen sync fails. It is never part of the product.
package disktest

import (
	"os"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/simdisk"
)

// A Disk is a temporary directory whose syncs go through Sync. Not safe for concurrent use.
type Disk struct {
	// Root is the directory.
	Root string
	// Failed reports whether the chosen sync has failed.
	Failed bool

	tb   testing.TB
	disk *simdisk.Disk
}

// New returns an empty disk on which sync number failing, counted from 1, returns EIO. If killed is set, that sync
// ends Run instead and its changes stay dirty, as if the process had been killed before the call.
func New(tb testing.TB, failing int, killed bool) *Disk {
	tb.Helper()
	root := tb.TempDir()
	d := &Disk{Root: root, tb: tb, disk: simdisk.New(root)}
	tb.Cleanup(d.disk.Close)
	require.NoError(tb, d.disk.Boot(nil))
	d.disk.Inject(func(simdisk.Op) error {
		if failing--; failing != 0 {
			return nil
		}
		if d.Failed = true; killed {
			panic(kill{}) //nolint:forbidigo // Run recovers it
		}
		return syscall.EIO
	})
	return d
}

type kill struct{}

// Run runs a process's work and returns its error, or EINTR if it was killed.
func (d *Disk) Run(work func() error) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			require.Equal(d.tb, kill{}, cause)
			err = syscall.EINTR
		}
	}()
	return work()
}

// Sync replaces (*os.File).Sync.
func (d *Disk) Sync(file *os.File) error {
	if !d.disk.Holds(file.Name()) {
		return nil
	}
	return d.disk.Sync(file)
}

// Reboot drops everything that was not synced, and returns Root. No sync fails afterwards.
func (d *Disk) Reboot() string {
	d.disk.Inject(nil)
	require.NoError(d.tb, d.disk.LosePower(nil))
	require.NoError(d.tb, d.disk.Boot(nil))
	return d.Root
}
