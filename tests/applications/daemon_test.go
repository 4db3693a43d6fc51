//go:build linux

package applications

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A daemon is a third-party server process. It stops when the test that created it ends.
type daemon struct {
	name, dir string
	user      *syscall.Credential // nil for the test's own user
	logFile   *os.File
	process   *os.Process
	exited    chan struct{}
}

func newDaemon(t *testing.T, name, dir string) *daemon {
	t.Helper()
	logFile, err := os.Create(filepath.Join(t.ArtifactDir(), name+".log"))
	require.NoError(t, err)
	d := &daemon{name: name, dir: dir, logFile: logFile}
	t.Cleanup(func() {
		defer logFile.Close()
		defer d.stop(syscall.SIGTERM)
		if t.Failed() {
			lines := strings.Split(d.log(t), "\n")
			t.Logf("end of the log of %s:\n%s", name, strings.Join(lines[max(0, len(lines)-30):], "\n"))
		}
	})
	return d
}

func (d *daemon) start(t *testing.T, program string, args ...string) {
	t.Helper()
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = d.dir, d.logFile, d.logFile
	cmd.Env = []string{"PATH=/usr/bin:/bin", "HOME=" + d.dir}
	// If the test binary dies, the daemon gets SIGTERM, so that Patroni can stop PostgreSQL. With SIGKILL, PostgreSQL would keep running.
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: d.user, Pdeathsig: syscall.SIGTERM, Setpgid: true}
	require.NoError(t, cmd.Start())
	exited := make(chan struct{})
	d.process, d.exited = cmd.Process, exited
	go func() {
		_ = cmd.Wait() // an early exit fails the application's next check
		close(exited)
	}()
}

// stop signals the daemon if it is running, and waits for its exit.
func (d *daemon) stop(signal os.Signal) {
	if d.process == nil {
		return
	}
	_ = d.process.Signal(signal)
	watchdog := time.AfterFunc(setupTimeout, func() { _ = d.process.Kill() })
	defer watchdog.Stop()
	<-d.exited
}

func (d *daemon) log(t *testing.T) string {
	t.Helper()
	content, err := os.ReadFile(d.logFile.Name())
	require.NoError(t, err)
	return string(content)
}

// request calls a daemon's HTTP port, and returns an error unless the status is 200.
func request(method, url, body string) error {
	req, err := http.NewRequest(method, url, strings.NewReader(body))
	if err != nil {
		return err
	}
	req.Close = true
	response, err := (&http.Client{Timeout: changeTimeout}).Do(req)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s: %s", method, url, response.Status)
	}
	return nil
}
