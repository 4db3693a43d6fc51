package process

import (
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"unsafe"

	"github.com/stretchr/testify/require"
)

// A disk is a file-backed ext4 file system that can simulate a power loss.
type disk struct{ image, mount string }

// diskBytes is the size of a disk. Its file is sparse.
const diskBytes = 8 << 30

// newDisk mounts a new disk until the test ends. That requires Linux and root; elsewhere it returns nil.
func newDisk(t *testing.T, mount string) *disk {
	t.Helper()
	d, err := mountDisk(t, mount, diskBytes)
	if err != nil {
		Unprivileged(t, err)
		t.Logf("power failures only kill the node, because %v", err)
	}
	return d
}

// Unprivileged is called with the error of a step that requires root, before the test skips or checks less. It fails the test if
// FLOTILLA_PRIVILEGED is set, so that a machine that should have the privileges cannot lose them unnoticed.
func Unprivileged(t *testing.T, err error) {
	t.Helper()
	if os.Getenv("FLOTILLA_PRIVILEGED") != "" {
		require.NoError(t, err, "FLOTILLA_PRIVILEGED is set, so this machine must be able to mount disks and create cgroups")
	}
}

func mountDisk(t *testing.T, mount string, bytes int64) (*disk, error) {
	t.Helper()
	d := &disk{image: mount + ".ext4", mount: mount}
	require.NoError(t, os.Mkdir(mount, 0o700))
	require.NoError(t, os.WriteFile(d.image, nil, 0o600))
	require.NoError(t, os.Truncate(d.image, bytes))
	for _, command := range [][]string{{"mkfs.ext4", "-q", "-m0", d.image}, {"mount", "-o", "loop", d.image, d.mount}} {
		if output, err := exec.CommandContext(t.Context(), command[0], command[1:]...).CombinedOutput(); err != nil {
			return nil, fmt.Errorf("%s failed: %w: %s", command[0], err, output)
		}
	}
	t.Cleanup(func() { run(t, "umount", d.mount) })
	return d, nil
}

func run(t *testing.T, program string, args ...string) {
	t.Helper()
	output, err := exec.Command(program, args...).CombinedOutput() // no context, because cleanups run after it is cancelled
	require.NoError(t, err, "%s", output)
}

// shutDown stops the file system immediately, without flushing its journal or the page cache.
func (d *disk) shutDown(t *testing.T) {
	t.Helper()
	const shutdown, noLogFlush = 0x8004587D, 2 // EXT4_IOC_SHUTDOWN, EXT4_GOING_FLAGS_NOLOGFLUSH
	root, err := os.Open(d.mount)
	require.NoError(t, err)
	flags := uint32(noLogFlush)
	_, _, errno := syscall.Syscall(syscall.SYS_IOCTL, root.Fd(), shutdown, uintptr(unsafe.Pointer(&flags)))
	require.Zero(t, errno)
	require.NoError(t, root.Close())
}

// remount mounts a disk that was shut down, which replays its journal.
func (d *disk) remount(t *testing.T) {
	t.Helper()
	run(t, "umount", d.mount)
	// A container that has started since the mount has a copy of it, and the new mount would reuse the stopped file system.
	// Removing the directory unmounts it in all mount namespaces.
	require.NoError(t, os.Remove(d.mount))
	require.NoError(t, os.Mkdir(d.mount, 0o700))
	run(t, "mount", "-o", "loop", d.image, d.mount)
}

// PowerOff kills nodes at the same moment. A node loses its unsynced writes if it has its own disk (ClusterConfig.Disks) or runs
// inside the test process.
func PowerOff(t *testing.T, nodes ...*Process) {
	t.Helper()
	for _, p := range nodes {
		if p.disk != nil {
			p.Pause(t) // a running node would see disk errors and exit before it is killed
		} else {
			require.NoError(t, p.job.Signal(os.Kill))
		}
	}
	for _, p := range nodes {
		if p.disk != nil {
			p.disk.shutDown(t)
		}
		p.Kill(t)
		if simulated, ok := p.job.Instance.(interface{ LosePower() error }); ok {
			require.NoError(t, simulated.LosePower())
		}
		if p.disk != nil {
			p.disk.remount(t)
		}
	}
}
