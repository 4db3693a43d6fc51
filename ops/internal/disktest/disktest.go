// Package disktest tracks which files below a real directory would survive a power failure, and lets one sync fail
// as it does on Linux: the change stays readable, is not durable, and is not written by a later sync unless it is
// made again. It is never part of the product.
package disktest

import (
	"maps"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// A Disk is a temporary directory whose syncs go through Sync. Not safe for concurrent use.
type Disk struct {
	// Root is the directory.
	Root string
	// Failed reports whether the chosen sync has failed.
	Failed bool

	tb        testing.TB
	countdown int
	killed    bool
	// durable is each directory's entries on disk. clean is its entries at its last sync, successful or not.
	durable, clean map[*inode]map[string]*inode
	inodes         []*inode
}

type inode struct {
	info os.FileInfo
	data []byte // on disk
}

// New returns an empty disk on which sync number failing, counted from 1, returns EIO. If killed is set, that sync
// ends Run instead and its changes stay dirty, as if the process had been killed before the call.
func New(tb testing.TB, failing int, killed bool) *Disk {
	tb.Helper()
	return &Disk{
		Root: tb.TempDir(), tb: tb, countdown: failing, killed: killed,
		durable: map[*inode]map[string]*inode{}, clean: map[*inode]map[string]*inode{},
	}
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
	path := file.Name()
	if !strings.HasPrefix(path, d.Root) {
		return nil
	}
	d.countdown--
	fails := d.countdown == 0
	d.Failed = d.Failed || fails
	if fails && d.killed {
		panic(kill{}) //nolint:forbidigo // Run recovers it
	}
	node := d.inode(path)
	if node.info.IsDir() {
		d.syncDir(node, path, fails)
	} else if !fails {
		var err error
		node.data, err = os.ReadFile(path)
		require.NoError(d.tb, err)
	}
	if fails {
		return &os.PathError{Op: "sync", Path: path, Err: syscall.EIO}
	}
	return nil
}

func (d *Disk) syncDir(dir *inode, path string, fails bool) {
	entries, err := os.ReadDir(path)
	require.NoError(d.tb, err)
	now := map[string]*inode{}
	for _, entry := range entries {
		now[entry.Name()] = d.inode(filepath.Join(path, entry.Name()))
	}
	clean := d.clean[dir]
	d.clean[dir] = now
	if fails {
		return
	}
	if d.durable[dir] == nil {
		d.durable[dir] = map[string]*inode{}
	}
	maps.DeleteFunc(d.durable[dir], func(name string, _ *inode) bool { return clean[name] != nil && now[name] == nil })
	for name, node := range now {
		if clean[name] != node {
			d.durable[dir][name] = node
		}
	}
}

// inode identifies a file. It keeps the file open, so that its inode number is not reused.
func (d *Disk) inode(path string) *inode {
	info, err := os.Stat(path)
	require.NoError(d.tb, err)
	for _, node := range d.inodes {
		if os.SameFile(node.info, info) {
			return node
		}
	}
	file, err := os.Open(path)
	require.NoError(d.tb, err)
	d.tb.Cleanup(func() { _ = file.Close() })
	node := &inode{info: info}
	d.inodes = append(d.inodes, node)
	return node
}

// Reboot returns a new directory with the files that a power failure would leave.
func (d *Disk) Reboot() string {
	root := d.tb.TempDir()
	d.restore(d.inode(d.Root), root)
	return root
}

func (d *Disk) restore(node *inode, path string) {
	if !node.info.IsDir() {
		require.NoError(d.tb, os.WriteFile(path, node.data, 0o600))
		return
	}
	require.NoError(d.tb, os.MkdirAll(path, 0o700))
	for name, child := range d.durable[node] {
		d.restore(child, filepath.Join(path, name))
	}
}
