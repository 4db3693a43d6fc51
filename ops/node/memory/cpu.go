package memory

import (
	"fmt"
	"io/fs"
	"math"
	"os"
	"path"
)

// CPULimit returns the number of CPUs that the process's cgroups allow, which can be a fraction. It is +Inf if there is no limit.
func CPULimit() float64 { return readCPULimit(os.DirFS("/")) }

func readCPULimit(root fs.FS) float64 {
	least := math.Inf(1)
	for dir, firstVersion := range groups(root, "cpu") {
		var quota, period uint64
		if firstVersion {
			quota, period = number(root, path.Join(dir, "cpu.cfs_quota_us")), number(root, path.Join(dir, "cpu.cfs_period_us"))
		} else {
			text, _ := fs.ReadFile(root, path.Join(dir, "cpu.max"))
			_, _ = fmt.Sscan(string(text), &quota, &period) // without a limit, the quota is "max"
		}
		if quota > 0 && period > 0 {
			least = min(least, float64(quota)/float64(period))
		}
	}
	return least
}
