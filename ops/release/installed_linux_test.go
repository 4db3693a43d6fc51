package main

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// patience is the timeout for each wait in these tests.
const patience = 3 * time.Minute

// made returns the directory and version of the release that `make test-release` built for this machine.
func made(t *testing.T) (dir, version string) {
	t.Helper()
	if dir = os.Getenv("FLOTILLA_RELEASE"); dir == "" {
		t.Skip("run make test-release: this test needs a release build, root and Debian packages")
	}
	require.Zero(t, os.Geteuid(), "only root can make containers")
	version, err := versionOf(os.DirFS(treeRoot))
	require.NoError(t, err)
	return dir, version
}

// try runs a command, and returns its combined output.
func try(t *testing.T, command ...string) (string, error) {
	t.Helper()
	printed, err := exec.CommandContext(context.WithoutCancel(t.Context()), command[0], command[1:]...).CombinedOutput()
	return strings.TrimSpace(string(printed)), err
}

func must(t *testing.T, command ...string) string {
	t.Helper()
	printed, err := try(t, command...)
	require.NoError(t, err, "%s\n%s", command, printed)
	return printed
}

// background starts a command that is stopped when the test ends, if not before.
func background(t *testing.T, command ...string) (process *os.Process, stop func()) {
	t.Helper()
	var printed bytes.Buffer
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = &printed, &printed, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	require.NoError(t, cmd.Start())
	stop = func() {
		if cmd.ProcessState == nil {
			_ = cmd.Process.Signal(syscall.SIGTERM)
			_ = cmd.Wait() // exit codes after a signal vary by command
		}
	}
	t.Cleanup(func() {
		if stop(); t.Failed() {
			t.Logf("%s\n%s", command, &printed)
		}
	})
	return cmd.Process, stop
}

// A second build must produce the same checksums, despite a different path, uncommitted changes, a different environment and an empty Go
// cache.
func TestBuildIsReproducible(t *testing.T) {
	dir, _ := made(t)
	clone, again, tool := t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "release")
	must(t, "go", "build", "-o", tool, ".")
	must(t, "git", "clone", "--quiet", treeRoot, clone)
	require.NoError(t, os.WriteFile(filepath.Join(clone, "README.md"), []byte("not committed"), modeText))
	must(t, "env", "-C", clone, "TZ=Asia/Kolkata", "LC_ALL=C", "CGO_ENABLED=1", "GOAMD64=v3", "GOFLAGS=-tags=faults", "GOCACHE="+t.TempDir(), "TMPDIR="+t.TempDir(),
		"sh", "-c", `umask 077; exec "$@"`, "sh", tool, "-platforms", "linux/"+runtime.GOARCH, again)
	for line := range strings.Lines(string(read(t, again, sumsName))) {
		require.Contains(t, string(read(t, dir, sumsName)), line)
	}
}

// TestArchiveRuns checks that the archive is self-contained and reports its commit.
func TestArchiveRuns(t *testing.T) {
	dir, version := made(t)
	must(t, "env", "-C", dir, "sha256sum", "--check", "--strict", sumsName)
	unpacked := t.TempDir()
	must(t, "tar", "-C", unpacked, "--strip-components=1", "-xf", filepath.Join(dir, "flotilla_"+version+"_linux_"+runtime.GOARCH+".tar.gz"))
	program := filepath.Join(unpacked, "flotilla")
	require.Contains(t, must(t, "env", "-i", program, "--version"), "flotilla v"+version+"+"+must(t, "git", "rev-parse", "HEAD")[:8])
	printed, _ := try(t, "env", "-i", program, "backup", "list", "s3://ships?endpoint=http://127.0.0.1:1&anonymous=true")
	require.Contains(t, printed, "no region is set", "this error proves that flotilla-buckets was started")
	const sizeMax = 60e6
	size := len(read(t, program))
	t.Logf("flotilla has %.1f MB", float64(size)/1e6)
	require.LessOrEqual(t, size, int(sizeMax))
}

// TestNpmPackageLoads loads the package in a new project, as ESM and as CommonJS.
func TestNpmPackageLoads(t *testing.T) {
	dir, version := made(t)
	project := t.TempDir()
	must(t, "npm", "install", "--prefix", project, "--no-audit", "--no-fund", filepath.Join(dir, stamp{version: version}.npmName()))
	must(t, "env", "-C", project, "node", "--input-type=module", "-e", `import * as f from "@flotilla/client"; if (!Object.keys(f).length) process.exit(1)`)
	must(t, "env", "-C", project, "node", "-e", `if (!Object.keys(require("@flotilla/client")).length) process.exit(1)`)
}

// TestWheelInstalls installs the wheel with pip, after Python's own tool has verified its checksums.
func TestWheelInstalls(t *testing.T) {
	dir, version := made(t)
	const python = "/usr/bin/python3"
	wheel, target := filepath.Join(dir, stamp{version: version}.wheelName()), t.TempDir()
	must(t, python, "-m", "wheel", "unpack", "--dest", t.TempDir(), wheel)
	must(t, python, "-m", "pip", "install", "--no-index", "--no-deps", "--target", target, wheel)
	require.Equal(t, version, must(t, "env", "-C", target, python, "-c", "import flotilla; print(flotilla.__version__)"))
}

// TestProviderInstalls installs the provider's archive in the manual's directory layout. -plugin-dir keeps OpenTofu from
// contacting a registry.
func TestProviderInstalls(t *testing.T) {
	dir, version := made(t)
	project, plugins := t.TempDir(), t.TempDir()
	archive := filepath.Join(dir, stamp{version: version}.providerArchiveName(platform{"linux", runtime.GOARCH}))
	for _, registry := range []string{"registry.opentofu.org", "registry.terraform.io"} {
		must(t, "install", "-D", "-t", filepath.Join(plugins, registry, "flotillakv", "flotilla"), archive)
	}
	const config = `{"terraform": {"required_providers": {"flotilla": {"source": "flotillakv/flotilla"}}}}`
	require.NoError(t, os.WriteFile(filepath.Join(project, "main.tf.json"), []byte(config), modeText))
	tofu := func(args ...string) string {
		return must(t, append([]string{"env", "-C", project, "HOME=" + project, "CHECKPOINT_DISABLE=1", os.Getenv("FLOTILLA_TOFU")}, args...)...)
	}
	require.Contains(t, tofu("init", "-plugin-dir", plugins), "v"+version)
	require.Contains(t, tofu("providers", "schema", "-json"), "flotilla_queue")
}
