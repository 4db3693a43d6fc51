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

// published is the Go module path, which is also the address of the public repository.
const published = "github.com/flotillakv/flotilla"

// publish serves the working tree, including uncommitted changes, as the module's latest version. It returns the environment
// variables that point Go to it.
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
	// The commit message makes the version unique to this test, so that the cleanup below can safely remove it.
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
	// The machine's module cache is reused to avoid recompiling dependencies, so this version must be removed from it afterwards.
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
