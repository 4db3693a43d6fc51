package memory

import (
	"math"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

func TestCPULimit(t *testing.T) {
	t.Parallel()
	const groups = "proc/self/cgroup"
	for name, test := range map[string]struct {
		files map[string]string
		want  float64
	}{
		"no limit":    {map[string]string{groups: "0::/\n", "sys/fs/cgroup/cpu.max": "max 100000\n"}, math.Inf(1)},
		"half of one": {map[string]string{groups: "0::/\n", "sys/fs/cgroup/cpu.max": "50000 100000\n"}, 0.5},
		"a limit on the parent": {
			map[string]string{groups: "0::/a/b\n", "sys/fs/cgroup/a/cpu.max": "150000 100000\n", "sys/fs/cgroup/a/b/cpu.max": "400000 100000\n"}, 1.5,
		},
		"cgroup v1": {
			map[string]string{groups: "3:cpu,cpuacct:/docker/x\n", "sys/fs/cgroup/cpu/cpu.cfs_quota_us": "25000\n", "sys/fs/cgroup/cpu/cpu.cfs_period_us": "100000\n"}, 0.25,
		},
		"cgroup v1 without a limit": {
			map[string]string{groups: "3:cpu,cpuacct:/\n", "sys/fs/cgroup/cpu/cpu.cfs_quota_us": "-1\n", "sys/fs/cgroup/cpu/cpu.cfs_period_us": "100000\n"}, math.Inf(1),
		},
	} {
		root := fstest.MapFS{}
		for file, text := range test.files {
			root[file] = &fstest.MapFile{Data: []byte(text)}
		}
		require.InDelta(t, 1/test.want, 1/readCPULimit(root), 1e-9, name)
	}
}
