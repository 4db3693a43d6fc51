package recovery

import (
	"fmt"
	"os"
	"os/user"
	"strconv"
	"syscall"
)

// checkOwner returns an error if the directory belongs to another user. For example, a recovery that runs as root would create
// files there that the node cannot read.
func checkOwner(path string, self int) error {
	info, err := os.Stat(path)
	if err != nil {
		return fmt.Errorf("check the data directory: %w", err)
	}
	stat, ok := info.Sys().(*syscall.Stat_t)
	if !ok || int(stat.Uid) == self {
		return nil
	}
	owner := "#" + strconv.FormatUint(uint64(stat.Uid), 10)
	if known, err := user.LookupId(owner[1:]); err == nil {
		owner = known.Username
	}
	return &ObstacleError{[]string{fmt.Sprintf("the data directory %s belongs to %s, who must also own the new files: run 'sudo -u %s flotilla recover ...'", path, owner, owner)}}
}
