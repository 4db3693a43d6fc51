package flotillatest

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// timeout limits the start of a node and each call of its client. It is long because test machines are often overloaded.
const timeout = time.Minute

// Config configures a node. The zero value is valid.
type Config struct {
	// Program is the path of the flotilla binary. It defaults to $FLOTILLA_PROGRAM, or else to flotilla in the PATH.
	Program string
	// Flags are additional flags for `flotilla dev`. The node ignores the FLOTILLA_ variables of the environment.
	Flags []string
	// Plan gives the tenant the limits of a plan: "free", "standard" or "unlimited", which is the default.
	Plan string
}

// A Node is a `flotilla dev` process with one tenant.
type Node struct {
	// URL and APIKey are the settings for an application's own client. The key has all permissions.
	URL, APIKey string
	// EtcdURL is the endpoint for etcd clients.
	EtcdURL string
	// Client is a client for the tenant. Close closes it.
	Client *flotilla.Client

	dir     string
	process *os.Process
	exited  chan struct{}
}

// Run starts a node and waits until it is ready, or until ctx is canceled. The caller must close the node.
// The node also stops if the test binary crashes or times out.
func Run(ctx context.Context, cfg Config) (*Node, error) {
	if slices.ContainsFunc(cfg.Flags, func(flag string) bool { return strings.HasPrefix(flag+"=", "--data-dir=") }) {
		return nil, errors.New("flotillatest: --data-dir is not supported, because the node's data is temporary")
	}
	dir, err := os.MkdirTemp("", "flotilla-")
	if err != nil {
		return nil, fmt.Errorf("flotillatest: %w", err)
	}
	n := &Node{dir: dir, exited: make(chan struct{})}
	if err = n.start(ctx, cfg); err == nil {
		err = n.connect()
	}
	if err != nil {
		n.Close()
		return nil, fmt.Errorf("flotillatest: %w", err)
	}
	return n, nil
}

// Close kills the node and deletes its data. Further calls do nothing.
func (n *Node) Close() {
	if n.Client != nil {
		_ = n.Client.Close()
	}
	if n.process != nil && n.running() {
		_ = kill(n.process) // fails only if the node has just exited
		<-n.exited
	}
	_ = os.RemoveAll(n.dir) // a leftover temporary directory must not fail a test
}

func (n *Node) start(ctx context.Context, cfg Config) error {
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, errors.New("timed out"))
	defer cancel()
	cmd, printed := n.command(cfg), newOutput()
	cmd.Stdout, cmd.Stderr = printed, printed
	if _, err := cmd.StdinPipe(); err != nil { // it stays open until the node or this process exits
		return err
	}

	started := make(chan error)
	go func() {
		// Linux signals a child when the thread that started it exits, so this goroutine keeps its thread.
		runtime.LockOSThread()
		defer close(n.exited)
		err := cmd.Start()
		if started <- err; err == nil {
			_ = cmd.Wait() // the result is in cmd.ProcessState
		}
	}()
	if err := <-started; err != nil {
		return fmt.Errorf("install flotilla in your PATH, or set FLOTILLA_PROGRAM: %w", err)
	}
	n.process = cmd.Process

	select {
	case <-printed.ready:
		return nil
	case <-n.exited:
		return fmt.Errorf("%s dev failed with %s:\n%s", cmd.Path, cmd.ProcessState, printed)
	case <-ctx.Done():
		return fmt.Errorf("%s dev did not become ready: %w\n%s", cmd.Path, context.Cause(ctx), printed)
	}
}

func (n *Node) command(cfg Config) *exec.Cmd {
	const freePort = "127.0.0.1:0"
	args := []string{"dev", "--data-dir", filepath.Join(n.dir, "data"), "--listen-api", freePort, "--listen-ops", freePort, "--listen-etcd", freePort}
	if cfg.Plan != "" {
		args = append(args, "--plan", cfg.Plan)
	}
	program := cmp.Or(cfg.Program, os.Getenv("FLOTILLA_PROGRAM"), "flotilla")
	cmd := exec.Command(program, append(args, cfg.Flags...)...) //nolint:gosec,noctx // the test chooses the program, which runs until Close

	// The node must neither use the developer's settings nor become the default target of their CLI.
	cmd.Env = slices.DeleteFunc(os.Environ(), func(variable string) bool { return strings.HasPrefix(variable, "FLOTILLA_") })
	cmd.Env = append(cmd.Env, "HOME="+n.dir, "XDG_CONFIG_HOME="+n.dir, "APPDATA="+n.dir)
	cmd.Env = append(cmd.Env, "FLOTILLA_STOP_ON_EOF=true")
	cmd.SysProcAttr = processAttributes()
	cmd.WaitDelay = time.Second // a wrapper script may leave a child that keeps the output open
	return cmd
}

func (n *Node) connect() error {
	data, err := os.ReadFile(filepath.Join(n.dir, "data", "dev.json"))
	if err != nil {
		return err
	}
	var info struct {
		URL     string `json:"api_url"`
		APIKey  string `json:"api_key"`
		EtcdURL string `json:"etcd_url"`
	}
	if err := json.Unmarshal(data, &info); err != nil {
		return fmt.Errorf("read dev.json: %w", err)
	}

	n.URL, n.APIKey, n.EtcdURL = info.URL, info.APIKey, info.EtcdURL
	n.Client, err = flotilla.New(flotilla.Config{URL: n.URL, APIKey: n.APIKey, Timeout: timeout})
	return err
}

// deleteNamespace keeps a shared node from reaching its namespace limit. It runs after the test's context is canceled.
func (n *Node) deleteNamespace(ctx context.Context, name string) {
	if n.running() {
		_ = n.Client.DeleteNamespaces(context.WithoutCancel(ctx), name) // the test may have deleted or protected it
	}
}

func (n *Node) running() bool {
	select {
	case <-n.exited:
		return false
	default:
		return true
	}
}
