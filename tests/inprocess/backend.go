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

	"github.com/flotillakv/flotilla/internal/scheduling/waitlock"
	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/internal/testkit/memnet"
	"github.com/flotillakv/flotilla/internal/testkit/simdisk"
	"github.com/flotillakv/flotilla/ops/cli"
	"github.com/flotillakv/flotilla/ops/node"
	"github.com/flotillakv/flotilla/tests/process"
)

// clientLatency delays each client request. The fake clock advances only when all goroutines are blocked, so a client that calls in a tight
// loop would otherwise stop time.
const clientLatency = 20 * time.Millisecond

// backend implements process.Backend with goroutines.
type backend struct {
	network memnet.Network
	// clients is the simulated host from which the test connects, and relays is the host on which the test listens.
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
	if dialer.LocalAddr != nil { // only faultnet sets a source address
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
	i := &instance{t: t, backend: b, host: b.network.Host(latency), stderr: call.Stderr, cancel: cancel, exited: make(chan struct{})}

	// Commands use the process's working directory and environment to find relative paths and their context file.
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
	system := &node.System{Listen: i.listen, Dial: i.host.Dial, FS: fakeclock.FS(), Exit: i.exit}
	system.DialTarget = func(ctx context.Context, _, address string) (net.Conn, error) {
		return i.host.Dial(ctx, &net.Dialer{}, address)
	}
	if dataDir != "" {
		i.disk = diskAt(dataDir)
		require.NoError(t, i.disk.Boot(i.disconnect))
		system.FS, system.Now = i.disk.FS(), clockAt(dataDir).now
	}
	env := &cli.Env{
		In: cmp.Or[io.Reader](call.Stdin, strings.NewReader("")), Out: i.whileAlive(call.Stdout), Err: i.whileAlive(call.Stderr),
		LookupEnv: lookup, Environ: func() []string { return variables },
		Embedded: system,
	}
	go func() {
		defer close(i.exited)
		defer cancel(nil)
		defer i.host.Close()
		i.code = cli.Main(ctx, env, call.Args)
		if i.disk == nil {
			return
		}
		if err := i.disk.Revert(); err != nil {
			t.Errorf("restore the files of a killed node: %v", err)
		}
	}()
	return i
}

// instance implements process.Instance.
type instance struct {
	t       *testing.T
	backend *backend
	// disk is the node's simulated disk. It is nil if the instance is not a node.
	disk   *simdisk.Disk
	host   *memnet.Host
	stderr io.Writer
	cancel context.CancelCauseFunc
	// crashCode is the exit code once the instance has crashed, and 0 before.
	crashCode atomic.Int32
	exited    chan struct{}
	code      int
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(b []byte) (int, error) { return f(b) }

// whileAlive wraps w to discard the output that a crashed instance prints while its goroutines shut down.
func (i *instance) whileAlive(w io.Writer) io.Writer {
	return writerFunc(func(b []byte) (int, error) {
		if i.crashCode.Load() != 0 {
			return len(b), nil
		}
		return w.Write(b)
	})
}

// listen listens on the in-memory network. For port 0 it picks a port that is also reserved on the real loopback interface, so that a
// client that forgets process.Dial fails to connect instead of reaching another test's server.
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
	if i.disk != nil && i.t.Context().Err() == nil { // the files do not matter after the test
		synctest.Wait()
		i.disk.Crash()
	}
	i.disconnect()
}

// exit implements node.System.Exit.
func (i *instance) exit(err error) {
	if i.crashCode.CompareAndSwap(0, 1) {
		fmt.Fprintln(i.stderr, "flotilla:", err)
	}
	if i.disk != nil {
		i.disk.Crash()
	}
	i.disconnect()
}

func (i *instance) disconnect() {
	i.crashCode.CompareAndSwap(0, -1)
	i.host.Close() // disconnect first, so that the instance cannot send cleanup calls
	i.cancel(node.ErrKilled)
}

// LosePower drops what the node has not synced. See process.PowerOff.
func (i *instance) LosePower() error { return i.disk.LosePower(nil) }

// Wait implements process.Instance.
func (i *instance) Wait() int {
	<-i.exited
	return cmp.Or(int(i.crashCode.Load()), i.code)
}

// PID implements process.Instance.
func (*instance) PID() int { return os.Getpid() }
