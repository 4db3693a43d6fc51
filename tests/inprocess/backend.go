package inprocess

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/fakeclock"
	"github.com/flotillakv/flotilla/internal/memnet"
	"github.com/flotillakv/flotilla/internal/waitlock"
	"github.com/flotillakv/flotilla/ops/cli"
	"github.com/flotillakv/flotilla/ops/node"
	"github.com/flotillakv/flotilla/tests/process"
)

// clientLatency delays each request of a client. Without it, the fake clock would stand still under a client that calls in a loop.
const clientLatency = 20 * time.Millisecond

// backend implements process.Backend with goroutines.
type backend struct {
	network memnet.Network
	// clients is the test's own host, and relays that of the listeners that it opens.
	clients, relays *memnet.Host
	// killing prevents concurrent calls of synctest.Wait.
	killing waitlock.Mutex
}

func newBackend() *backend {
	b := &backend{}
	b.clients, b.relays = b.network.Host(clientLatency), b.network.Host(0)
	return b
}

func (b *backend) close() {
	b.clients.Close()
	b.relays.Close()
}

// Listen implements process.Backend.
func (b *backend) Listen(ctx context.Context, address string) (net.Listener, error) {
	return b.relays.Listen(ctx, address)
}

// Dial implements process.Backend.
func (b *backend) Dial(ctx context.Context, dialer *net.Dialer, address string) (net.Conn, error) {
	if dialer.LocalAddr != nil { // a relay between nodes
		return b.relays.Dial(ctx, dialer, address)
	}
	return b.clients.Dial(ctx, dialer, address)
}

// Start implements process.Backend.
func (b *backend) Start(t *testing.T, call process.Invocation) process.Instance {
	t.Helper()
	require.False(t, call.Home.IsOtherBuild(), "only real processes can run another build")
	latency, dataDir := clientLatency, ""
	if len(call.Args) > 0 && (call.Args[0] == "serve" || call.Args[0] == "dev") {
		latency, dataDir = 0, dataDirOf(call.Args)
	}
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(t.Context()))
	i := &instance{t: t, backend: b, host: b.network.Host(latency), dataDir: dataDir, cancel: cancel, exited: make(chan struct{})}

	// Commands find relative paths and their context file through the process.
	variables := call.Home.Environ()
	lookup := func(name string) (string, bool) {
		for _, variable := range slices.Backward(variables) {
			if value, ok := strings.CutPrefix(variable, name+"="); ok {
				return value, true
			}
		}
		return "", false
	}
	require.NoError(t, os.Chdir(call.Home.Dir)) //nolint:usetesting // t.Chdir rejects parallel tests, and this process runs only one
	for _, name := range []string{"HOME", "XDG_CONFIG_HOME"} {
		value, _ := lookup(name)
		require.NoError(t, os.Setenv(name, value)) //nolint:usetesting // likewise
	}
	env := &cli.Env{
		In: cmp.Or[io.Reader](call.Stdin, strings.NewReader("")), Out: call.Stdout, Err: call.Stderr,
		LookupEnv: lookup, Environ: func() []string { return variables },
		Embedded: &node.System{Listen: i.listen, Dial: i.host.Dial, FS: fakeclock.FS()},
	}
	go func() {
		defer close(i.exited)
		defer cancel(nil)
		defer i.host.Close()
		i.code = cli.Main(ctx, env, call.Args)
		if restore := i.killed.Load(); restore != nil {
			if err := (*restore)(); err != nil {
				t.Errorf("restore the files of a killed node: %v", err)
			}
			i.code = -1
		}
	}()
	return i
}

// instance implements process.Instance.
type instance struct {
	t       *testing.T
	backend *backend
	// dataDir is that of a node, and empty for other commands.
	dataDir string
	host    *memnet.Host
	cancel  context.CancelCauseFunc
	// killed restores the files to the moment of the kill.
	killed atomic.Pointer[func() error]
	exited chan struct{}
	code   int
}

// listen replaces port 0 with a port that is reserved on the real loopback too. A client that does not use
// process.Dial is then refused, and cannot reach the server of another test.
func (i *instance) listen(ctx context.Context, address string) (net.Listener, error) {
	if address == "127.0.0.1:0" {
		address = process.FreeAddress(i.t)
	}
	return i.host.Listen(ctx, address)
}

// Signal implements process.Instance.
func (i *instance) Signal(signal os.Signal) error {
	select {
	case <-i.exited:
		return os.ErrProcessDone
	default:
	}
	switch signal {
	case syscall.SIGTERM:
		i.cancel(nil)
	case syscall.SIGKILL:
		i.kill()
	default:
		return fmt.Errorf("only a real process can receive %q", signal)
	}
	return nil
}

// kill has the effect of kill -9 at a moment when the node is idle.
func (i *instance) kill() {
	i.backend.killing.Lock()
	defer i.backend.killing.Unlock()
	restore := func() error { return nil }
	if i.dataDir != "" && i.t.Context().Err() == nil { // the files do not matter after the test
		synctest.Wait()
		restore = saveCrashImage(i.t, i.dataDir)
	}
	i.killed.CompareAndSwap(nil, &restore)
	i.host.Close() // first, so that it cannot send cleanup calls
	i.cancel(node.ErrKilled)
}

// Wait implements process.Instance.
func (i *instance) Wait() int {
	<-i.exited
	return i.code
}

// PID implements process.Instance.
func (*instance) PID() int { return os.Getpid() }
