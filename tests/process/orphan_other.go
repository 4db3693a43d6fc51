//go:build !linux

package process

import "os/exec"

// endWithParent is implemented only on Linux. Elsewhere, the child keeps running if the test binary exits without its cleanups.
func endWithParent(*exec.Cmd) {}
