package kubernetes

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"helm.sh/helm/v4/pkg/kube"
	"k8s.io/component-base/cli"
	"k8s.io/kubernetes/cmd/kube-apiserver/app"
)

// patience is the timeout of every wait. Nothing takes that long unless it is broken.
const patience = 4 * time.Minute

// These variables hold the paths of the binaries, and the directories of the modules that have custom resource definitions.
var flotilla, apiServer, certManagerSource, prometheusSource string

// asAPIServer is an environment variable that makes the test binary act as kube-apiserver. This keeps the slow kube-apiserver
// build out of the test timeout.
const asAPIServer = "TEST_AS_KUBE_APISERVER"

func TestMain(m *testing.M) {
	kube.ManagedFieldsManager = "helm" // as in the helm binary, so that the library and the command do not conflict
	if os.Getenv(asAPIServer) != "" {
		os.Exit(cli.Run(app.NewAPIServerCommand()))
	}
	if name := os.Getenv(asClient); name != "" {
		os.Exit(runClient(name))
	}
	dir, err := os.MkdirTemp("", "flotilla-chart")
	if err == nil {
		defer os.RemoveAll(dir)
		err = build(dir)
	}
	if err != nil {
		panic(err)
	}
	m.Run()
}

func build(dir string) (err error) {
	goCommand := func(in string, args ...string) string {
		if err != nil {
			return ""
		}
		cmd := exec.Command("go", args...)
		cmd.Dir, cmd.Stderr = in, os.Stderr
		out, failed := cmd.Output()
		if failed != nil {
			err = fmt.Errorf("go %s: %w: %s", strings.Join(args, " "), failed, out)
		}
		return strings.TrimSpace(string(out))
	}
	// The tests only read files from these two modules. They are left out of go.mod to avoid their dependencies.
	source := func(module string) string {
		var downloaded struct{ Dir string }
		if text := goCommand(dir, "mod", "download", "-json", module); err == nil {
			err = json.Unmarshal([]byte(text), &downloaded)
		}
		return downloaded.Dir
	}
	if apiServer, err = os.Executable(); err != nil {
		return err
	}
	here, err := os.Getwd()
	if err != nil {
		return err
	}
	root, overlay := filepath.Join(here, "..", ".."), filepath.Join(dir, "overlay.json")
	err = os.WriteFile(overlay, fmt.Appendf(nil, `{"Replace": {%q: %q}}`,
		filepath.Join(root, "ops/cmd/flotilla/resolver.go"), filepath.Join(here, "testdata/resolver.go")), 0o600)
	flotilla = filepath.Join(dir, "flotilla")
	goCommand(root, "build", "-tags", "faults", "-overlay", overlay, "-o", dir, "./ops/cmd/flotilla", "./ops/cmd/flotilla-buckets")
	certManagerSource = source("github.com/cert-manager/cert-manager@v1.21.3")
	prometheusSource = source("github.com/prometheus-operator/prometheus-operator@v0.91.0")
	return err
}

// A process is a child process that is stopped when its test ends.
type process struct {
	cmd   *exec.Cmd
	ended chan struct{}

	mu   sync.Mutex
	text bytes.Buffer
}

func start(t *testing.T, name string, env []string, program string, args ...string) *process {
	t.Helper()
	p := &process{cmd: exec.Command(program, args...), ended: make(chan struct{})}
	p.cmd.Dir = t.TempDir()
	p.cmd.Env, p.cmd.Stdout, p.cmd.Stderr = append([]string{"HOME=" + p.cmd.Dir}, env...), p, p
	require.NoError(t, p.cmd.Start())
	go func() {
		_ = p.cmd.Wait() // ProcessState has the exit status
		close(p.ended)
	}()
	t.Cleanup(func() {
		p.end(t, syscall.SIGKILL)
		if text := p.output(); t.Failed() {
			t.Logf("%s printed:\n%s", name, text[max(0, len(text)-4000):])
		}
	})
	return p
}

func (p *process) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.text.Write(b)
}

func (p *process) output() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.text.String()
}

func (p *process) running() bool {
	select {
	case <-p.ended:
		return false
	default:
		return true
	}
}

// wait returns the exit code.
func (p *process) wait(t *testing.T) int {
	t.Helper()
	until(t, "the process has ended", func() bool { return !p.running() })
	return p.cmd.ProcessState.ExitCode()
}

func (p *process) end(t *testing.T, signal syscall.Signal) int {
	t.Helper()
	_ = p.cmd.Process.Signal(signal) // it may have exited already
	return p.wait(t)
}

// The until function waits for a condition. The condition runs on the test's goroutine, so it may fail the test.
func until(t *testing.T, what string, holds func() bool) {
	t.Helper()
	tick := time.NewTicker(25 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(patience); !holds(); <-tick.C {
		require.True(t, time.Now().Before(deadline), "timed out waiting until %s", what)
	}
}

// freePorts returns distinct unused ports.
func freePorts(t *testing.T, count int) (ports []string) {
	t.Helper()
	for range count {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		defer listener.Close()
		ports = append(ports, strconv.Itoa(listener.Addr().(*net.TCPAddr).Port))
	}
	return ports
}
