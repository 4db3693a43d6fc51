package inprocess

import (
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/flotillakv/flotilla/internal/testkit/simdisk"
	"github.com/flotillakv/flotilla/tests/process"
)

// disks maps each data directory to its simulated disk. A global is safe because each test runs in its own process.
var disks = struct {
	sync.Mutex
	byDir map[string]*simdisk.Disk
}{byDir: make(map[string]*simdisk.Disk)}

// DiskOf returns the simulated disk of a node, which stays the same across restarts. Real processes do not use it.
func DiskOf(node *process.Process) *simdisk.Disk { return diskAt(node.DataDir) }

func diskAt(dataDir string) *simdisk.Disk {
	dataDir, _ = filepath.Abs(dataDir) // it fails only without a working directory
	disks.Lock()
	defer disks.Unlock()
	if disks.byDir[dataDir] == nil {
		disks.byDir[dataDir] = simdisk.New(dataDir)
	}
	return disks.byDir[dataDir]
}

// syncFile replaces fsync during the test, and syncs a file on its simulated disk. Files outside data directories are not affected by
// simulated power failures, so they need no sync.
func syncFile(file *os.File) error {
	disks.Lock()
	for _, disk := range disks.byDir {
		if disk.Holds(file.Name()) {
			disks.Unlock()
			return disk.Sync(file)
		}
	}
	disks.Unlock()
	return nil
}

// dataDirOf returns the value of --data-dir.
func dataDirOf(args []string) string {
	if i := slices.Index(args, "--data-dir"); i >= 0 && i+1 < len(args) {
		return args[i+1]
	}
	return ""
}
