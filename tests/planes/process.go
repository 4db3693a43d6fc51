package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// site holds the directory, ports and processes that the benchmark uses for one datastore (Flotilla, etcd or kine).
type site struct {
	*options
	dir       string
	authority *authority

	mu        sync.Mutex
	processes []*process
	port      int
}

// newSite creates a directory that other users can traverse, because PostgreSQL does not run as root.
func newSite(o *options, name string) (*site, error) {
	dir, err := os.MkdirTemp("", "planes-"+name+"-")
	if err != nil {
		return nil, err
	}
	s := &site{options: o, dir: dir, port: 10_000 + rand.IntN(8000)} // below the kernel's ephemeral port range
	s.authority, err = newAuthority(dir)
	if err = errors.Join(err, os.Chmod(dir, 0o711)); err != nil { //nolint:gosec // see above
		s.close()
	}
	return s, err
}

// close stops all processes and removes their files.
func (s *site) close() {
	for _, p := range slices.Backward(s.processes) {
		_ = p.cmd.Process.Signal(p.cmd.SysProcAttr.Pdeathsig) // it may have exited already
	}
	for _, p := range s.processes {
		<-p.done
	}
	if s.keep {
		say("data and logs are in %s", s.dir)
		return
	}
	os.RemoveAll(s.dir)
}

// address returns a free loopback address.
func (s *site) address(ctx context.Context) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	for {
		s.port++
		address := "127.0.0.1:" + strconv.Itoa(s.port)
		listener, err := new(net.ListenConfig).Listen(ctx, "tcp", address)
		if err == nil {
			listener.Close()
		}
		if !errors.Is(err, syscall.EADDRINUSE) { // any other error is reported later, when the server listens on the address
			return address
		}
	}
}

// process is a child process that runs until its site is closed or the benchmark exits.
type process struct {
	name, log string
	cmd       *exec.Cmd
	done      chan struct{}
}

// command prepares a command that does not inherit the user's settings.
func (s *site) command(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + s.dir}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
	cmd.Cancel = func() error { return cmd.Process.Signal(cmd.SysProcAttr.Pdeathsig) }
	return cmd
}

// lowCommand prepares a command with the lowest priority, for clients that would normally run on other machines.
func (s *site) lowCommand(ctx context.Context, program string, args ...string) *exec.Cmd {
	return s.command(ctx, "nice", append([]string{"-n", "19", program}, args...)...)
}

func (s *site) start(name string, cmd *exec.Cmd) (*process, error) {
	p := &process{name: name, log: filepath.Join(s.dir, name+".log"), cmd: cmd, done: make(chan struct{})}
	log, err := os.Create(p.log)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	go func() {
		_ = cmd.Wait() // the process's log file shows why it exited
		close(p.done)
	}()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.processes = append(s.processes, p)
	return p, nil
}

// await polls until a process is ready.
func (p *process) await(ctx context.Context, ready func(context.Context) error) error {
	for {
		attempt, cancel := context.WithTimeout(ctx, 2*time.Second)
		err := ready(attempt)
		cancel()
		select {
		case <-p.done:
			return fmt.Errorf("%s has ended: %s", p.name, p.tail())
		default:
		}
		if err == nil {
			return nil
		}
		if !wait(ctx, 100*time.Millisecond) {
			return fmt.Errorf("%s is not ready: %w\n%s", p.name, err, p.tail())
		}
	}
}

// listens returns a readiness check that succeeds once a port accepts connections.
func listens(address string) func(context.Context) error {
	return func(ctx context.Context) error {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err != nil {
			return err
		}
		return conn.Close()
	}
}

func (p *process) text() string {
	text, err := os.ReadFile(p.log)
	if err != nil {
		return err.Error()
	}
	return string(bytes.TrimSpace(text))
}

func (p *process) tail() string {
	text := p.text()
	return text[max(0, len(text)-1500):]
}

// output runs a command and returns its output.
func output(cmd *exec.Cmd) (string, error) {
	var complaints bytes.Buffer
	cmd.Stderr = &complaints
	text, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%w: %s", err, bytes.TrimSpace(complaints.Bytes()))
	}
	return string(text), nil
}

// usage is the resource use of servers and their child processes.
type usage struct {
	// pss is the proportional set size, which counts a shared page only once across processes.
	pss       int64
	cpu       time.Duration
	processes int
}

func usageOf(servers []*process) (u usage, err error) {
	own := make(map[string]bool)
	for _, p := range servers {
		select {
		case <-p.done:
			return u, fmt.Errorf("%s has ended: %s", p.name, p.tail())
		default:
			own[strconv.Itoa(p.cmd.Process.Pid)] = true
		}
	}
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return u, err
	}
	for _, entry := range entries {
		stat, err := os.ReadFile(filepath.Join("/proc", entry.Name(), "stat"))
		fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:])) // see proc_pid_stat(5)
		if err != nil || len(fields) < 15 || !own[entry.Name()] && !own[fields[1]] {
			continue
		}
		rollup, err := os.ReadFile(filepath.Join("/proc", entry.Name(), "smaps_rollup"))
		_, rest, _ := strings.Cut(string(rollup), "\nPss:")
		var kilobytes int64
		if _, notFound := fmt.Sscan(rest, &kilobytes); notFound != nil && (own[entry.Name()] || os.IsPermission(err)) { // the child may have exited
			return u, fmt.Errorf("read the memory of process %s: %w", entry.Name(), errors.Join(err, notFound))
		}
		u.pss += kilobytes << 10
		u.processes++
		for _, field := range fields[11:15] {
			ticks, _ := strconv.Atoi(field)
			u.cpu += time.Duration(ticks) * 10 * time.Millisecond
		}
	}
	return u, nil
}

// wait sleeps for d, and returns false if ctx is done first.
func wait(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}
