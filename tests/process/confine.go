package process

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Confined starts a cluster of one node with limited memory and a disk of its own. The kernel kills the node if it exceeds the
// memory limit. That requires Linux and root, so the test is skipped elsewhere.
func Confined(t *testing.T, memoryBytes, diskBytes int64, flags ...string) *Cluster {
	t.Helper()
	c := &Cluster{Home: NewHome(t), dir: t.TempDir(), cfg: ClusterConfig{Nodes: 1, Flags: flags}}
	disk, err := mountDisk(t, filepath.Join(c.dir, nodeName(0)), diskBytes)
	if err != nil {
		Unprivileged(t, err)
		t.Skipf("cannot mount a disk: %v", err)
	}
	require.NoError(t, os.Remove(filepath.Join(disk.mount, "lost+found")))
	group, err := memoryGroup(t, memoryBytes)
	if err != nil {
		Unprivileged(t, err)
		t.Skipf("cannot limit memory: %v", err)
	}
	node := c.node(t)
	// The node joins the cgroup before it starts, because it sizes its caches by the limit.
	node.Home = node.Home.With("GOMEMLIMIT=")
	node.Home.Program = filepath.Join(c.dir, "confined")
	script := fmt.Sprintf("#!/bin/sh\necho $$ >%q && exec %q \"$@\"\n", filepath.Join(group, "cgroup.procs"), Program(t))
	require.NoError(t, os.WriteFile(node.Home.Program, []byte(script), 0o700))
	node.Start(t)
	c.readInfo(t)
	return c
}

// memoryGroup creates a cgroup of either version that has a memory limit and cannot swap. It is removed when the test ends.
func memoryGroup(t *testing.T, bytes int64) (dir string, err error) {
	t.Helper()
	parent, limitFile, swapFile := "/sys/fs/cgroup/memory", "memory.limit_in_bytes", "memory.swappiness"
	if _, err := os.Stat(parent); err != nil {
		parent, limitFile, swapFile = "/sys/fs/cgroup", "memory.max", "memory.swap.max"
	}
	dir = filepath.Join(parent, "flotilla-test-"+rand.Text())
	if err := os.Mkdir(dir, 0o700); err != nil {
		return "", err
	}
	t.Cleanup(func() { require.NoError(t, os.Remove(dir)) })
	return dir, errors.Join(
		os.WriteFile(filepath.Join(dir, limitFile), []byte(strconv.FormatInt(bytes, 10)), 0o600),
		os.WriteFile(filepath.Join(dir, swapFile), []byte("0"), 0o600))
}

// PeakMemory returns the most resident memory that the running node has used, in bytes. It requires Linux.
func (p *Process) PeakMemory(t *testing.T) int64 {
	t.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.PID()))
	require.NoError(t, err)
	_, rest, _ := strings.Cut(string(status), "VmHWM:")
	var kibibytes int64
	_, err = fmt.Sscan(rest, &kibibytes)
	require.NoError(t, err)
	return kibibytes << 10
}
