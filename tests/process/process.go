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
	// stopTimeout bounds the wait for the end after a signal.
	stopTimeout = 60 * time.Second
)

// Info is what dev.json says.
type Info struct {
	APIURL  string   `json:"api_url"`
	APIURLs []string `json:"api_urls"`
	OpsURL  string   `json:"ops_url"`
	// OperatorFile is where the credential of the first operator is.
	OperatorFile string   `json:"operator_file"`
	EtcdURL      string   `json:"etcd_url"`
	SQSURLs      []string `json:"sqs_urls"`
	Tenant       string   `json:"tenant"`
	Namespace    string   `json:"namespace"`
	APIKey       string   `json:"api_key"`
}

// A Process is a node that a test runs. Its methods are for the test's own
// goroutine, but for Client and what it makes.
type Process struct {
	// Home is where it was started.
	Home *Home
	// DataDir is its data directory, which it keeps over restarts.
	DataDir string
	// Info is of its last start.
	Info Info

	args     []string // command and flags of every start
	infoFile string   // that the node writes in its data directory

	unread *os.File // it prints there instead of to out, if there is one

	job *job
	out *output
	api atomic.Pointer[string] // host:port of the API; nil while it does not serve
	// disk is its own file system, or nil.
	disk *disk
}

// Dev starts a dev node on a new data directory and waits until it is ready.
func Dev(t *testing.T, flags ...string) *Process {
	t.Helper()
	return NewHome(t).Dev(t, filepath.Join(t.TempDir(), "data"), flags...)
}

// Dev starts a dev node on a data directory and waits until it is ready. It
// takes free ports unless the flags name others, and ends with the test.
func (h *Home) Dev(t *testing.T, dataDir string, flags ...string) *Process {
	t.Helper()
	p := newDev(t, h, dataDir)
	p.Start(t, flags...)
	return p
}

// newDev is a dev node that does not run yet.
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

// Start starts the node again after it ended, and waits until it is ready.
func (p *Process) Start(t *testing.T, flags ...string) {
	t.Helper()
	p.Launch(t, flags...)
	p.WaitReady(t)
}

// Launch starts the node and does not wait.
func (p *Process) Launch(t *testing.T, flags ...string) {
	t.Helper()
	require.False(t, p.running(), "the node runs")
	// A flag that is given twice has its last value.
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

// readInfo reads how the node is reached.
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

// Kill ends the node as kill -9 does, and waits until it has ended.
func (p *Process) Kill(t *testing.T) {
	t.Helper()
	p.api.Store(nil)
	p.signal(t, syscall.SIGKILL)
	p.checkRaces(t)
}

// Stop asks the node to end, waits until it has, and requires that it says it
// ended well.
func (p *Process) Stop(t *testing.T) {
	t.Helper()
	p.signal(t, syscall.SIGTERM)
	p.api.Store(nil)
	require.Zero(t, p.job.code, "%s", p.out)
	p.checkRaces(t)
}

// End sends a signal and then, if it is to be ended twice, once more. It returns the
// exit code, which is -1 if the signal ended the node by itself, and how long it took.
func (p *Process) End(t *testing.T, twice bool) (code int, took time.Duration) {
	t.Helper()
	began := time.Now()
	if twice {
		require.NoError(t, p.job.Signal(syscall.SIGTERM))
		require.Eventually(t, func() bool { // the first is not lost in the second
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
		require.FailNow(t, "the node does not end", "%s\n%s", signal, p.out)
	}
}

// endWithStacks ends a node, which may not do what it should, and has it print what
// all its goroutines do.
func (p *Process) endWithStacks() {
	if p.job.Signal(syscall.SIGQUIT) != nil {
		return
	}
	_ = p.job.Signal(syscall.SIGCONT) // it may be paused
	select {
	case <-p.job.exited:
	case <-time.After(stopTimeout): // the cleanup ends it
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

// PID is the number of the node's process.
func (p *Process) PID() int { return p.job.PID() }

// Output is what the node printed since its last start, or the end of it.
func (p *Process) Output() string { return p.out.String() }

func (p *Process) cleanup(t *testing.T) {
	t.Helper()
	if p.running() {
		if t.Failed() {
			p.endWithStacks() // a node that hangs says where
		}
		p.job.discard()
	}
	if t.Failed() && p.out != nil {
		t.Logf("output of the node on %s:\n%s", p.DataDir, p.out.all())
	}
}

// Client makes a client of the node, which the test's cleanup closes. It finds
// the node again after a restart, which may give it another port.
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

// dial connects to where the node serves at present. While it is down the port
// that it had may belong to somebody else, so that is not tried.
func (p *Process) dial(ctx context.Context, network, _ string) (net.Conn, error) {
	address := p.api.Load()
	if address == nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.ECONNREFUSED}
	}
	return Dial(ctx, network, *address)
}
