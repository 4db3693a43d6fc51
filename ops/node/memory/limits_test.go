package memory

import (
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

func TestLimits(t *testing.T) {
	t.Parallel()
	const (
		info    = "MemTotal:       16384 kB\nMemFree:         1024 kB\n"
		machine = 16 << 20
		// unlimited is how cgroup v1 reports that there is no limit.
		unlimited = "9223372036854771712\n"
	)
	for name, tt := range map[string]struct {
		files     map[string]string
		want      Limits
		least     uint64
		contained bool
	}{
		"nothing can be read": {nil, Limits{}, 0, false},
		"a machine": {map[string]string{
			"proc/meminfo": info, "proc/self/cgroup": "0::/user.slice\n", "sys/fs/cgroup/user.slice/memory.max": "max\n", "sys/fs/cgroup/user.slice/memory.high": "max\n",
		}, Limits{Machine: machine}, machine, false},
		"a group": {map[string]string{
			"proc/meminfo": info, "proc/self/cgroup": "0::/a/b\n", "sys/fs/cgroup/a/b/memory.max": "8388608\n",
		}, Limits{machine, 8 << 20}, 8 << 20, true},
		"a group that is slowed down": {map[string]string{
			"proc/meminfo": info, "proc/self/cgroup": "0::/a\n", "sys/fs/cgroup/a/memory.max": "8388608\n", "sys/fs/cgroup/a/memory.high": "6291456\n",
		}, Limits{machine, 6 << 20}, 6 << 20, true},
		"a limit on the parent cgroup": {map[string]string{
			"proc/meminfo": info, "proc/self/cgroup": "0::/a/b\n", "sys/fs/cgroup/a/memory.max": "4194304\n", "sys/fs/cgroup/a/b/memory.max": "8388608\n",
		}, Limits{machine, 4 << 20}, 4 << 20, true},
		"a container that has the path of the machine": {map[string]string{
			"proc/meminfo": info, "proc/self/cgroup": "0::/pods/x\n", "sys/fs/cgroup/memory.max": "2097152\n",
		}, Limits{machine, 2 << 20}, 2 << 20, true},
		"a path outside of the container": {map[string]string{
			"proc/meminfo": info, "proc/self/cgroup": "0::/../../x\n", "sys/fs/cgroup/memory.max": "2097152\n",
		}, Limits{machine, 2 << 20}, 2 << 20, true},
		"cgroup v1": {map[string]string{
			"proc/meminfo": info, "proc/self/cgroup": "5:cpu:/a\n4:memory:/a\n0::/\n", "sys/fs/cgroup/memory/a/memory.limit_in_bytes": "1048576\n",
		}, Limits{machine, 1 << 20}, 1 << 20, true},
		"cgroup v1 with a limit on a hidden parent": {map[string]string{
			"proc/meminfo": info, "proc/self/cgroup": "4:memory:/a\n",
			"sys/fs/cgroup/memory/memory.limit_in_bytes": unlimited, "sys/fs/cgroup/memory/memory.stat": "cache 5\nhierarchical_memory_limit 3145728\n",
		}, Limits{machine, 3 << 20}, 3 << 20, true},
		"cgroup v1 without a limit": {map[string]string{
			"proc/self/cgroup": "4:memory:/\n", "sys/fs/cgroup/memory/memory.limit_in_bytes": unlimited,
		}, Limits{}, 0, false},
		"a limit above what there is": {map[string]string{
			"proc/meminfo": info, "proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": "33554432\n",
		}, Limits{machine, 32 << 20}, machine, false},
		"a container alone": {map[string]string{
			"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": "33554432\n",
		}, Limits{0, 32 << 20}, 32 << 20, true},
		"garbage": {map[string]string{
			"proc/meminfo": "MemTotal:", "proc/self/cgroup": "x\n::\n0::/\n4:memory:/\n", "sys/fs/cgroup/memory.max": "-1", "sys/fs/cgroup/memory.high": "",
			"sys/fs/cgroup/memory/memory.limit_in_bytes": "1e9", "sys/fs/cgroup/memory/memory.stat": "hierarchical_memory_limit x",
		}, Limits{}, 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			root := fstest.MapFS{}
			for path, text := range tt.files {
				root[path] = &fstest.MapFile{Data: []byte(text)}
			}
			limits := read(root)
			require.Equal(t, tt.want, limits)
			require.Equal(t, tt.least, limits.Least())
			require.Equal(t, tt.contained, limits.Contained())
		})
	}
}
