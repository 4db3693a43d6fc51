package docs

import (
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// published is the module, and where readers find the repository.
const published = "github.com/flotillakv/flotilla"

// publish makes the newest version of the module from the tree as it is, with what is not committed yet. Go finds it by
// the variables that are returned.
func publish(t *testing.T, home string) (env []string) {
	t.Helper()
	tree, err := filepath.Abs(root)
	require.NoError(t, err)
	repository, modules := filepath.Join(home, ".published"), filepath.Join(home, ".modules")
	run := func(env []string, program string, args ...string) []byte {
		cmd := exec.Command(program, args...)
		cmd.Dir, cmd.Env = home, append([]string{"PATH=" + os.Getenv("PATH"), "HOME=" + home, "GIT_CONFIG_NOSYSTEM=1"}, env...)
		var told bytes.Buffer
		cmd.Stderr = &told
		output, err := cmd.Output()
		require.NoError(t, err, "%s %s: %s", program, args, &told)
		return output
	}
	git := []string{"GIT_DIR=" + repository, "GIT_WORK_TREE=" + tree}
	run(git, "git", "init")
	run(git, "git", "-C", tree, "add", "--all")
	// The message makes it a version that no other test has: what is left of it below is removed at the end.
	run(git, "git", "-c", "user.name=test", "-c", "user.email=test", "commit", "--message="+home)
	output := run([]string{
		"GIT_CONFIG_COUNT=1", "GIT_CONFIG_KEY_0=url.file://" + repository + ".insteadOf", "GIT_CONFIG_VALUE_0=https://" + published,
		"GOPROXY=direct", "GOSUMDB=off", "GOFLAGS=-modcacherw", "GOMODCACHE=" + modules,
	}, "go", "mod", "download", "-json", published+"@latest")
	var module struct{ Version string }
	require.NoError(t, json.Unmarshal(output, &module))

	output, err = exec.Command("go", "env", "-json", "GOCACHE", "GOFLAGS", "GOMODCACHE", "GOPROXY").Output()
	require.NoError(t, err)
	var machine struct{ GOCACHE, GOFLAGS, GOMODCACHE, GOPROXY string }
	require.NoError(t, json.Unmarshal(output, &machine))
	// The other modules are the machine's, as they are compiled there already. So this one lies among them for a while.
	t.Cleanup(func() {
		left, err := filepath.Glob(filepath.Join(machine.GOMODCACHE, "cache", "download", published, "@v", module.Version+".*"))
		require.NoError(t, err)
		for _, path := range append(left, filepath.Join(machine.GOMODCACHE, published+"@"+module.Version)) {
			require.NoError(t, os.RemoveAll(path))
		}
	})
	return []string{
		"GOPROXY=file://" + modules + "/cache/download," + machine.GOPROXY, "GOSUMDB=off",
		"GOFLAGS=" + machine.GOFLAGS + " -modcacherw", "GOMODCACHE=" + machine.GOMODCACHE, "GOCACHE=" + machine.GOCACHE,
		"CGO_ENABLED=" + os.Getenv("CGO_ENABLED"),
	}
}
