package process

import (
	"debug/buildinfo"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

const programPackage = "github.com/flotillakv/flotilla/ops/cmd/flotilla"

// builds are the binaries of this test run, by their build tags. Each is built on first use.
var builds = map[string]func() (path string, err error){
	"":       sync.OnceValues(func() (string, error) { return build("") }),
	"faults": sync.OnceValues(func() (string, error) { return build("faults") }),
}

// buildDir is the temporary directory for the binaries that the tests build. Main creates and removes it.
var buildDir string

// Main runs the tests of a package, then stops their shared node and removes what they built. It returns the
// exit code for os.Exit.
func Main(m *testing.M) int {
	// Under nohup or in a background job, these signals are ignored, and child processes would inherit that. Catching them gives
	// children the default behavior.
	for _, s := range []os.Signal{syscall.SIGHUP, syscall.SIGINT} {
		if signal.Ignored(s) {
			signal.Notify(make(chan os.Signal, 1), s)
		}
	}
	var err error
	if buildDir, err = os.MkdirTemp("", "flotilla-program-"); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(buildDir)
	code := m.Run()
	if err := stopShared(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return code
}

// moduleRoot returns the directory of the main module, so that tests in other modules build the same binary.
func moduleRoot() string {
	_, file, _, _ := runtime.Caller(0)
	return filepath.Join(filepath.Dir(file), "..", "..")
}

// Program returns the path of this tree's binary, for tests that start it themselves.
func Program(t *testing.T) string {
	t.Helper()
	return programPath(t, "")
}

// GoCaches returns environment variables that point to this machine's Go caches. A command in an isolated home needs them to find
// flotilla-buckets, the helper binary for object storage.
func GoCaches(t *testing.T) (env []string) {
	t.Helper()
	buildBuckets(t) // build it now, because the first build can exceed a command's timeout
	output, err := exec.Command("go", "env", "-json", "CGO_ENABLED", "GOCACHE", "GOFLAGS", "GOMODCACHE").Output()
	require.NoError(t, err)
	var variables map[string]string
	require.NoError(t, json.Unmarshal(output, &variables))
	for name, value := range variables {
		env = append(env, name+"="+value)
	}
	return env
}

// PathWithBuckets returns a PATH variable that includes flotilla-buckets, the helper binary for object storage, as if it were installed.
func PathWithBuckets(t *testing.T) string {
	t.Helper()
	return "PATH=" + filepath.Dir(buildBuckets(t)) + string(filepath.ListSeparator) + os.Getenv("PATH")
}

func buildBuckets(t *testing.T) (path string) {
	t.Helper()
	var said strings.Builder
	build := exec.Command("go", "tool", "-n", "flotilla-buckets")
	build.Dir, build.Stderr = moduleRoot(), &said
	output, err := build.Output()
	require.NoError(t, err, "%s", &said)
	return strings.TrimSpace(string(output))
}

// programPath returns the path of the binary with these tags, and builds it on first use. It enables the race detector if the
// tests use it.
func programPath(t *testing.T, tags string) string {
	t.Helper()
	require.NotEmpty(t, buildDir, "the package's TestMain must call process.Main")
	path, err := builds[tags]()
	require.NoError(t, err)
	return path
}

// readSources walks the source directories of the flotilla binary, so that a change to them invalidates cached test results. Go's test
// cache tracks only what the test process itself opens. It ignores files of other modules, so the Makefile runs nested modules with
// -count=1.
func readSources() error {
	for _, dir := range []string{"go.mod", "gateway", "internal", "ops", "placement", "proto", "sdk/go", "shards", "tenancy"} {
		err := filepath.WalkDir(filepath.Join(moduleRoot(), dir), func(_ string, entry fs.DirEntry, err error) error {
			if err == nil && entry.Name() == "node_modules" {
				return filepath.SkipDir
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// build builds the flotilla binary, unless FLOTILLA_PROGRAM names a suitable prebuilt binary.
func build(tags string) (path string, err error) {
	if err := readSources(); err != nil {
		return "", err
	}
	if built := os.Getenv("FLOTILLA_PROGRAM"); built != "" && !raceDetector && (tags == "" || hasTags(built, tags)) {
		return built, nil
	}
	path = filepath.Join(buildDir, "flotilla-"+tags)
	// go run caches the linked binary, whereas go build would link it again for each test package.
	args := []string{"run", "-exec", "cp", "-tags", tags}
	if raceDetector {
		args = append(args, "-race")
	}
	// The build is shared, so it must not use the first test's context.
	cmd := exec.Command("go", append(args, programPackage, path)...)
	cmd.Dir = moduleRoot()
	if output, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build %s: %w\n%s", programPackage, err, output)
	}
	return path, nil
}

func hasTags(program, tags string) bool {
	info, err := buildinfo.ReadFile(program)
	return err == nil && slices.Contains(info.Settings, debug.BuildSetting{Key: "-tags", Value: tags})
}
