package e2e

import (
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/process"
)

// TestInaccessibleWorkingDirectory simulates running `sudo -u flotilla` in /root.
func TestInaccessibleWorkingDirectory(t *testing.T) {
	t.Parallel()
	program, err := os.Open(process.Program(t))
	require.NoError(t, err)
	defer program.Close()
	run := func(args string) (string, error) {
		path := t.TempDir()
		dir, err := os.Open(path)
		require.NoError(t, err)
		defer dir.Close()
		defer func() { require.NoError(t, os.Chmod(path, 0o700)) }()
		// Use file descriptors to reach the directory and the binary, because the user may lack permission to search their
		// parent directories.
		cmd := exec.Command("sh", "-c", "cd -P /proc/self/fd/4 && chmod 0 . && exec /proc/self/fd/3 "+args)
		cmd.ExtraFiles, cmd.Env = []*os.File{program, dir}, []string{"PATH=/usr/bin:/bin"}
		if os.Geteuid() == 0 { // root can search every directory
			const nobody = 65534
			require.NoError(t, dir.Chown(nobody, nobody))
			cmd.Dir, cmd.SysProcAttr = "/", &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
		}
		output, err := cmd.CombinedOutput()
		return string(output), err
	}
	output, err := run("--version")
	require.NoError(t, err, output)
	require.Contains(t, output, "flotilla ")

	output, err = run("cert ca --dir tmp/certs")
	require.Error(t, err, "a relative path must not lead into another directory")
	require.Contains(t, output, "cannot access the working directory")
}
