package process

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const (
	// startTimeout bounds the wait for the ready line. A start takes half a
	// second; a machine that is busy with other tests takes longer.
	startTimeout = 60 * time.Second
	// stopTimeout limits the wait for the exit after a signal.
	stopTimeout = 60 * time.Second
)

// Info holds the connection details that a node writes to its data directory, in dev.json or tenant-NAME.json.
type Info struct {
	APIURL  string   `json:"api_url"`
	APIURLs []string `json:"api_urls"`
	OpsURL  string   `json:"ops_url"`
	// OperatorFile is the path of the first operator's credential.
	OperatorFile string   `json:"operator_file"`
	EtcdURL      string   `json:"etcd_url"`
	SQSURLs      []string `json:"sqs_urls"`
	Tenant       string   `json:"tenant"`
	Namespace    string   `json:"namespace"`
	APIKey       string   `json:"api_key"`
}

// A Process is a test node. Only Client and the clients that it returns may be used outside the test's goroutine.
type Process struct {
	// Home is the environment in which the node runs.
	Home *Home
	// DataDir is the node's data directory, which is kept across restarts.
	DataDir string
	// Info has the connection details from the most recent start.
	Info Info

	args     []string // command and flags of every start
	infoFile string   // name of the file in DataDir from which Info is read

	unread *os.File // if set, the node's output goes to this file and is not collected

	job *job
	out *output
	api atomic.Pointer[string] // host:port of the API, or nil while the node is down
	// disk is the node's own file system, or nil.
	disk *disk
}

// Dev starts a dev node on a new data directory and waits until it is ready.
func Dev(t *testing.T, flags ...string) *Process {
	t.Helper()
	return NewHome(t).Dev(t, filepath.Join(t.TempDir(), "data"), flags...)
}

// Dev starts a dev node on a data directory and waits until it is ready. It uses free ports unless the flags set others, and is
// stopped when the test ends.
func (h *Home) Dev(t *testing.T, dataDir string, flags ...string) *Process {
	t.Helper()
	p := newDev(t, h, dataDir)
	p.Start(t, flags...)
	return p
}

// newDev creates a dev node without starting it.
func newDev(t *testing.T, h *Home, dataDir string) *Process {
	t.Helper()
	p := devOn(h, dataDir)
	t.Cleanup(func() { p.cleanup(t) })
	return p
}

func devOn(h *Home, dataDir string) *Process {
	return &Process{Home: h, DataDir: dataDir, infoFile: "dev.json", args: []string{
		"dev", "--data-dir", dataDir, "--listen-api", "127.0.0.1:0", "--listen-ops", "127.0.0.1:0", "--listen-etcd", "127.0.0.1:0",
	}}
}

// Start restarts a stopped node and waits until it is ready.
func (p *Process) Start(t *testing.T, flags ...string) {
	t.Helper()
	p.Launch(t, flags...)
	p.WaitReady(t)
}

// Launch starts the node and does not wait.
func (p *Process) Launch(t *testing.T, flags ...string) {
	t.Helper()
	require.False(t, p.running(), "the node is already running")
	// If a flag is repeated, the last value wins.
	args := append(slices.Clone(p.args), flags...)
	p.out = newOutput(p.out)
	call := Invocation{Home: p.Home, Args: args, Stdout: p.out, Stderr: p.out}
	if p.unread != nil {
		call.Stdout, call.Stderr = p.unread, p.unread
	}
	p.job = start(t, call)
}

// WaitReady waits for the ready line of a node that was launched.
func (p *Process) WaitReady(t *testing.T) {
	t.Helper()
	select {
	case <-p.out.ready:
	case <-p.job.exited:
		require.FailNow(t, "the node ended before it was ready", "exit code %d\n%s", p.job.code, p.out)
	case <-time.After(startTimeout):
		p.endWithStacks()
		require.FailNow(t, "the node is not ready", "%s", p.out)
	}
	if p.infoFile != "" {
		require.NoError(t, p.readInfo())
	}
}

// readInfo reads the node's connection details.
func (p *Process) readInfo() error {
	data, err := os.ReadFile(filepath.Join(p.DataDir, p.infoFile))
	if err != nil {
		return err
	}
	p.Info = Info{}
	if err := json.Unmarshal(data, &p.Info); err != nil {
		return err
	}
	address, err := url.Parse(p.Info.APIURL)
	if err != nil {
		return err
	}
	p.api.Store(&address.Host)
	return nil
}

func (p *Process) running() bool { return p.job.running() }

// Kill sends SIGKILL and waits for the node to exit.
func (p *Process) Kill(t *testing.T) {
	t.Helper()
	p.api.Store(nil)
	p.signal(t, syscall.SIGKILL)
	p.checkRaces(t)
}

// Stop shuts the node down gracefully and requires a successful exit.
func (p *Process) Stop(t *testing.T) {
	t.Helper()
	p.signal(t, syscall.SIGTERM)
	p.api.Store(nil)
	require.Zero(t, p.job.code, "%s", p.out)
	p.checkRaces(t)
}

// End sends a shutdown signal once or twice. It returns the exit code, which is -1 if the signal killed the node, and the time
// until the exit.
func (p *Process) End(t *testing.T, twice bool) (code int, took time.Duration) {
	t.Helper()
	began := time.Now()
	if twice {
		require.NoError(t, p.job.Signal(syscall.SIGTERM))
		// Repeat the signal until the node exits, because two signals in quick succession can be delivered as one.
		require.Eventually(t, func() bool {
			_ = p.job.Signal(syscall.SIGTERM)
			return !p.running()
		}, stopTimeout, 100*time.Millisecond)
	}
	p.signal(t, syscall.SIGTERM)
	p.api.Store(nil)
	p.checkRaces(t)
	return p.job.code, time.Since(began)
}

func (p *Process) signal(t *testing.T, signal os.Signal) {
	t.Helper()
	require.NotNil(t, p.job, "this test did not start the node")
	if err := p.job.Signal(signal); !errors.Is(err, os.ErrProcessDone) {
		require.NoError(t, err)
	}
	select {
	case <-p.job.exited:
	case <-time.After(stopTimeout):
		p.endWithStacks()
		require.FailNow(t, "the node did not exit", "%s\n%s", signal, p.out)
	}
}

// endWithStacks makes a possibly hung node dump its goroutine stacks and exit.
func (p *Process) endWithStacks() {
	if p.job.Signal(syscall.SIGQUIT) != nil {
		return
	}
	_ = p.job.Signal(syscall.SIGCONT) // a paused node cannot handle SIGQUIT
	select {
	case <-p.job.exited:
	case <-time.After(stopTimeout): // the cleanup kills it
	}
}

// checkRaces fails the test when the race detector found something.
func (p *Process) checkRaces(t *testing.T) {
	t.Helper()
	if raceDetector {
		require.NotContains(t, p.out.String(), "WARNING: DATA RACE")
	}
}

// HasEnded reports whether the node's process has ended.
func (p *Process) HasEnded() bool { return !p.running() }

// PID returns the node's process ID.
func (p *Process) PID() int { return p.job.PID() }

// Output returns the node's output since its last start. Long output is truncated to its tail.
func (p *Process) Output() string { return p.out.String() }

func (p *Process) cleanup(t *testing.T) {
	t.Helper()
	if p.running() {
		if t.Failed() {
			p.endWithStacks() // the stacks show where a hung node is stuck
		}
		p.job.discard()
	}
	if t.Failed() && p.out != nil {
		t.Logf("output of the node on %s:\n%s", p.DataDir, p.out.all())
	}
}

// Client creates a client that follows the node to its new port after a restart. It is closed when the test ends.
func (p *Process) Client(t *testing.T) *flotilla.Client {
	t.Helper()
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	client, err := flotilla.New(flotilla.Config{
		URL: "http://node.invalid", APIKey: p.Info.APIKey, AttemptsMax: 1000,
		HTTPClient: &http.Client{Transport: &http.Transport{Protocols: protocols, DialContext: p.dial}},
	})
	require.NoError(t, err)
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// dial connects to the node's current address. It fails while the node is down, because another process may have taken the old port.
func (p *Process) dial(ctx context.Context, network, _ string) (net.Conn, error) {
	address := p.api.Load()
	if address == nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.ECONNREFUSED}
	}
	return Dial(ctx, network, *address)
}
