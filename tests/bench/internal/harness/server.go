package harness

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
	"syscall"
	"time"
)

// The timing of server processes.
const (
	// stopTimeout is how long a server may take to stop gracefully.
	stopTimeout = 15 * time.Second
	// ProbeInterval is the interval between readiness probes, and thus the resolution of startup times.
	ProbeInterval = 5 * time.Millisecond
	ProbeTimeout  = time.Second
)

// Server is a restartable server process.
type Server struct {
	Name string
	// Dir holds the server's data and output.
	Dir  string
	Path string
	Args []string
	env  []string
	// Probe returns nil once the server responds to a read.
	Probe func(context.Context) error
	// limit, if set, limits the server's memory.
	limit *cgroup
	// syncDelay delays each of the server's disk syncs.
	syncDelay time.Duration
	// cpu is the CPU that the server is pinned to, or empty if it is not pinned.
	cpu string
	// Others lists the remaining cluster members, which are started, stopped and measured with this server.
	Others []*Server

	Process *os.Process
	Exited  chan struct{} // closed when the process has exited
}

// Start starts this server and the other members of its cluster, and waits until the server responds.
func (s *Server) Start(ctx context.Context) (took time.Duration, err error) {
	begin := time.Now()
	for _, member := range s.Members() {
		if err := member.Launch(); err != nil {
			return 0, err
		}
	}
	if err := s.WaitReady(ctx); err != nil {
		return 0, fmt.Errorf("start %s: %w\n%s", s.Name, err, s.LogTail())
	}
	return time.Since(begin), nil
}

// Members returns this server and the other members of its cluster.
func (s *Server) Members() []*Server { return append([]*Server{s}, s.Others...) }

// Launch starts the process.
func (s *Server) Launch() error {
	if err := os.MkdirAll(s.Dir, 0o700); err != nil {
		return err
	}
	log, err := os.OpenFile(s.logFile(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	path, args := s.Path, s.Args
	if s.syncDelay > 0 {
		if path, err = os.Executable(); err != nil {
			return err
		}
		args = append([]string{DelaySyncsCommand, s.syncDelay.String(), s.Path}, args...)
	}
	if s.cpu != "" {
		path, args = "taskset", append([]string{"--cpu-list", s.cpu, path}, args...)
	}
	// CommandContext is not used, because the whole process group has to be stopped.
	cmd := exec.Command(path, args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = s.Dir, log, log
	cmd.Env = append(os.Environ(), s.env...)
	// A separate process group shields the server from Ctrl-C, so that the benchmark can stop it gracefully. If the benchmark is
	// killed, the kernel kills the server.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start %s: %w", s.Name, err)
	}
	exited := make(chan struct{})
	s.Process, s.Exited = cmd.Process, exited
	go func() {
		_ = cmd.Wait() // the server's log file shows why it exited
		close(exited)
	}()
	if err := s.limit.add(s.Process.Pid); err != nil {
		return fmt.Errorf("confine %s: %w", s.Name, err)
	}
	return nil
}

// WaitReady waits until the server responds.
func (s *Server) WaitReady(ctx context.Context) error {
	ticker := time.NewTicker(ProbeInterval)
	defer ticker.Stop()
	for {
		attempt, cancel := context.WithTimeout(ctx, ProbeTimeout)
		err := s.Probe(attempt)
		cancel()
		if err == nil {
			return nil
		}
		select {
		case <-s.Exited:
			return errors.New("it ended before it served")
		case <-ctx.Done():
			return fmt.Errorf("it does not serve: %w", err)
		case <-ticker.C:
		}
	}
}

// Stop sends SIGTERM, and kills the processes that do not exit in time.
func (s *Server) Stop() {
	for _, member := range s.Members() {
		if member.Process != nil {
			_ = syscall.Kill(-member.Process.Pid, syscall.SIGTERM) // it may have exited already
		}
	}
	timeout := time.After(stopTimeout)
	for _, member := range s.Members() {
		if member.Process == nil {
			continue
		}
		select {
		case <-member.Exited:
		case <-timeout:
		}
	}
	s.kill()
}

// kill sends SIGKILL to the processes.
func (s *Server) kill() {
	for _, member := range s.Members() {
		member.KillOne()
	}
}

// KillOne kills this server, but not the other members.
func (s *Server) KillOne() {
	if s.Process == nil {
		return
	}
	select {
	case <-s.Exited: // its PID may have been reused
	default:
		_ = syscall.Kill(-s.Process.Pid, syscall.SIGKILL) // it may have just exited
		<-s.Exited
	}
	s.Process = nil
}

// Restart kills the process and times how soon a new one serves.
func (s *Server) Restart(ctx context.Context) (time.Duration, error) {
	s.kill()
	return s.Start(ctx)
}

// Usage returns the combined resource use of the processes.
func (s *Server) Usage() (Usage, error) {
	var sum Usage
	for _, member := range s.Members() {
		u, err := member.OwnUsage()
		if err != nil {
			return Usage{}, err
		}
		sum = sum.Plus(u)
	}
	return sum, nil
}

// OwnUsage returns the CPU time and memory of this server, without the other members.
func (s *Server) OwnUsage() (Usage, error) {
	select {
	case <-s.Exited:
		return Usage{}, fmt.Errorf("%s ended by itself\n%s", s.Name, s.LogTail())
	default:
	}
	proc := filepath.Join("/proc", strconv.Itoa(s.Process.Pid))
	stat, err := os.ReadFile(filepath.Join(proc, "stat"))
	if err != nil {
		return Usage{}, err
	}
	status, err := os.ReadFile(filepath.Join(proc, "status"))
	if err != nil {
		return Usage{}, err
	}
	cpu, cpuErr := parseStat(stat)
	memory, memoryErr := parseStatus(status)
	return Usage{CPU: cpu, Memory: memory}, errors.Join(cpuErr, memoryErr)
}

func (s *Server) logFile() string { return filepath.Join(s.Dir, "output.log") }

// LogTail returns the last part of the server's output.
func (s *Server) LogTail() []byte {
	const tailBytes = 2000
	output, err := os.ReadFile(s.logFile())
	if err != nil {
		return []byte(err.Error())
	}
	return bytes.TrimSpace(output[max(0, len(output)-tailBytes):])
}

// FreeAddress returns an unused local address. Its port is below the ephemeral range, so that no outgoing connection takes it
// before the server starts or during a restart. It is also below the ports of tests/process, whose tests may run concurrently.
func FreeAddress() (string, error) {
	const portMin, portMax, attempts = 2_000, 10_000, 100
	var err error
	for range attempts {
		address := fmt.Sprintf("127.0.0.1:%d", portMin+rand.IntN(portMax-portMin))
		var listener net.Listener
		if listener, err = net.Listen("tcp", address); err == nil {
			return address, listener.Close()
		}
	}
	return "", fmt.Errorf("find a free port: %w", err)
}

// FreeAddresses returns n unused loopback addresses.
func FreeAddresses(n int) ([]string, error) {
	var list []string
	for len(list) < n {
		address, err := FreeAddress()
		if err != nil {
			return nil, err
		}
		if !slices.Contains(list, address) {
			list = append(list, address)
		}
	}
	return list, nil
}

// serverEnv is the environment of both servers.
func serverEnv(o *Options) []string {
	var env []string
	if o.GoMaxProcs > 0 {
		env = append(env, "GOMAXPROCS="+strconv.Itoa(o.GoMaxProcs))
	}
	if o.MemoryLimit > 0 {
		env = append(env, "GOMEMLIMIT="+strconv.FormatInt(int64(o.MemoryLimit), 10))
	}
	return env
}
