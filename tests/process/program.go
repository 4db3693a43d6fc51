package process

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

const programPackage = "github.com/flotillakv/flotilla/ops/cmd/flotilla"

// programs are the built programs of this test binary.
var programs struct {
	mu sync.Mutex
	// dir is made with the first; Main removes it.
	dir string
	// byTags are the paths, by the tags that they were built with, or why there is
	// none.
	byTags map[string]program
}

type program struct {
	path string
	err  error
}

// Main runs the tests of a package and removes what they built. It returns the
// exit code for os.Exit.
func Main(m *testing.M) int {
	// Under nohup, or in the background of a script, programs would inherit that these are ignored. They inherit nothing of a signal that is caught.
	for _, s := range []os.Signal{syscall.SIGHUP, syscall.SIGINT} {
		if signal.Ignored(s) {
			signal.Notify(make(chan os.Signal, 1), s)
		}
	}
	code := m.Run()
	if programs.dir != "" {
		if err := os.RemoveAll(programs.dir); err != nil {
			fmt.Fprintln(os.Stderr, "remove the built programs:", err)
		}
	}
	return code
}

// moduleRoot is the directory of the program's module: tests of other modules
// use it too, and build it as it is built everywhere.
func moduleRoot() string {
	_, file, _, _ := runtime.Caller(0)
	return filepath.Join(filepath.Dir(file), "..", "..")
}

// Program is the path of this tree's program, for tests that start it their own way.
func Program(t *testing.T) string {
	t.Helper()
	return programPath(t, "")
}

// GoCaches are the variables with which a command in a home of its own finds the program for buckets among what Go has built on this machine.
func GoCaches(t *testing.T) (env []string) {
	t.Helper()
	buildBuckets(t) // a command has less time than the first build takes
	output, err := exec.Command("go", "env", "-json", "GOCACHE", "GOFLAGS", "GOMODCACHE").Output()
	require.NoError(t, err)
	var variables map[string]string
	require.NoError(t, json.Unmarshal(output, &variables))
	for name, value := range variables {
		env = append(env, name+"="+value)
	}
	return env
}

// PathWithBuckets is the variable PATH with the program for buckets in it, as where that is installed.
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

// programPath builds the program with the first call for these tags, with the race
// detector if the tests have it, and returns its path.
func programPath(t *testing.T, tags string) string {
	t.Helper()
	programs.mu.Lock()
	defer programs.mu.Unlock()
	p, ok := programs.byTags[tags]
	if !ok {
		if p.err = readSources(); p.err == nil {
			p.path, p.err = build(tags)
		}
		if programs.byTags == nil {
			programs.byTags = make(map[string]program)
		}
		programs.byTags[tags] = p
	}
	if p.err != nil {
		t.Fatal(p.err)
	}
	return p.path
}

// readSources lists the product's directories. That makes them inputs of Go's test cache, which cannot see what a
// subprocess builds. The cache ignores files of other modules, so the Makefile runs nested modules with -count=1.
func readSources() error {
	for _, dir := range []string{"go.mod", "catalog", "gateway", "internal", "ops", "placement", "proto", "sdk/go", "shards", "tenancy"} {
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

// build builds the program, unless the Makefile has built it for the whole run. It needs the lock of programs.
func build(tags string) (path string, err error) {
	if built := os.Getenv("FLOTILLA_PROGRAM"); built != "" && tags == "" && !raceDetector {
		return built, nil
	}
	if programs.dir == "" {
		if programs.dir, err = os.MkdirTemp("", "flotilla-program-"); err != nil {
			return "", err
		}
	}
	path = filepath.Join(programs.dir, "flotilla-"+tags)
	// go run keeps what it has linked, where go build would link for each package that has tests anew.
	args := []string{"run", "-exec", "cp", "-tags", tags}
	if raceDetector {
		args = append(args, "-race")
	}
	// Not the context of the test that happens to be first.
	cmd := exec.Command("go", append(args, programPackage, path)...)
	cmd.Dir = moduleRoot()
	if output, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build %s: %w\n%s", programPackage, err, output)
	}
	return path, nil
}
