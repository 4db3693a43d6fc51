// Package workdir leaves a working directory that the process may not search, as after `sudo -u flotilla` in /root.
//
// The Raft library looks for settings files in the working directory while it is initialized, and panics if that fails for
// any reason other than their absence. Go initializes packages in the order of their import paths once their imports are
// ready, so this package runs first as long as it imports nothing but os.
package workdir

import "os"

// Left reports whether the process has left its working directory. Relative paths then lead nowhere.
var Left = leave() //nolint:gochecknoglobals // it must be initialized before the Raft library

func leave() bool {
	if _, err := os.Stat("./."); !os.IsPermission(err) {
		return false
	}
	// The first two hold no user's files and are not writable, so a relative path fails instead of naming another file.
	for _, dir := range []string{"/proc/self/fdinfo", "/var/empty", "/"} {
		if os.Chdir(dir) == nil {
			return true
		}
	}
	return false
}
