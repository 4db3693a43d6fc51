package gosdk

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/integration"
	"github.com/flotillakv/flotilla/tests/process"
)

const module = "github.com/flotillakv/flotilla"

func run(t *testing.T, dir string, env []string, program string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir, cmd.Env, cmd.Stderr = dir, append(os.Environ(), env...), t.Output()
	output, err := cmd.Output()
	require.NoError(t, err, "%s %v", program, args)
	return string(output)
}

func addSource(t *testing.T, app, name string) {
	t.Helper()
	source, err := os.ReadFile(filepath.Join("testdata", name))
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(filepath.Join(app, name), source, 0o600))
}

// The versions function returns dependency versions from the application's go.mod. They must not change when the SDK is added.
func versions(t *testing.T, app string) []string {
	t.Helper()
	goMod, err := os.ReadFile(filepath.Join(app, "go.mod"))
	require.NoError(t, err)
	return regexp.MustCompile(`(go\.etcd\.io/|go\.opentelemetry\.io/|github\.com/aws/|google\.golang\.org/grpc)\S* v\S+`).FindAllString(string(goMod), -1)
}

func TestIntegrationAddingTheSDKDoesNotChangeAnApplicationsDependencyVersions(t *testing.T) {
	integration.Test(t)
	root, err := filepath.Abs("../..")
	require.NoError(t, err)
	clone := t.TempDir()
	run(t, root, nil, "git", "clone", "--quiet", "--depth=1", "file://"+root, clone)

	for _, etcd := range []string{"v3.5.21", "v3.6.5"} {
		t.Run(etcd, func(t *testing.T) {
			app := t.TempDir()
			goCommand := func(args ...string) { run(t, app, nil, "go", args...) }
			addSource(t, app, "before.go")
			goCommand("mod", "init", "app")
			goCommand("mod", "edit", "-require=go.etcd.io/etcd/client/v3@"+etcd, "-require=go.opentelemetry.io/otel@v1.24.0", "-require=github.com/aws/aws-sdk-go-v2@v1.30.0")
			goCommand("mod", "tidy")
			before := versions(t, app)
			require.Contains(t, before, "go.etcd.io/etcd/api/v3 "+etcd)

			// These are the steps in docs/use/sdks.md.
			goCommand("-C", clone, "run", "./ops/gosdk", filepath.Join(app, "third_party", "flotilla"))
			goCommand("mod", "edit", "-require", module+"@v0.0.0", "-replace", module+"=./third_party/flotilla")
			addSource(t, app, "added.go")
			goCommand("mod", "tidy")
			require.ElementsMatch(t, before, versions(t, app))

			node := process.Dev(t).Info
			env := []string{"ETCD_URL=" + node.EtcdURL, "FLOTILLA_API_URL=" + node.APIURL, "FLOTILLA_API_KEY=" + node.APIKey}
			require.Equal(t, "hello SERVING\n", run(t, app, env, "go", "run", "."))
		})
	}
}
