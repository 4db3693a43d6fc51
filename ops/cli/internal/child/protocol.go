package child

import (
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
)

// monotonic is a moment on the clock that all processes of the machine have in common, which
// nobody sets.
func monotonic(t time.Time) time.Duration {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
		return 0 // there is none that does not have it; the guard would end the command
	}
	return time.Duration(now.Nano()) + time.Until(t)
}

// An request is what the guard is told, as JSON. It has one member.
type request struct {
	// Until is for how long the command may run, on the monotonic clock.
	Until time.Duration `json:",omitempty"`
	// Signal is to be passed on.
	Signal syscall.Signal `json:",omitempty"`
	// End is to be done at once.
	End bool `json:",omitempty"`
	// Remove is a directory of the holder's, which the guard removes if the holder is gone.
	Remove string `json:",omitempty"`
}

// A Report is what the guard tells, as JSON: that the command has started, and how it ended.
type Report struct {
	Started bool `json:",omitempty"`
	// Process is the command's, once it has started.
	Process int `json:",omitempty"`
	// Status is the command's.
	Status syscall.WaitStatus `json:",omitempty"`
	// Late says that nobody said in time that it may run on.
	Late bool `json:",omitempty"`
	// Failed is why it could not be started, and Code the exit status for that.
	Failed string `json:",omitempty"`
	Code   int    `json:",omitempty"`
}

// err is the end of a command as an error.
func (r *Report) err(env *term.Env) error {
	if r.Failed != "" {
		exit.Report(env.Err, errors.New(r.Failed))
		return exit.StatusError(r.Code)
	}
	return ExitError(r.Status)
}

// ExitError is the exit status of a command as an error: nil, errInterrupted or a statusError.
func ExitError(status syscall.WaitStatus) error {
	switch {
	case status.Signaled() && status.Signal() == syscall.SIGINT:
		return exit.ErrInterrupted
	case status.Signaled(): // as shells tell it
		return exit.StatusError(128 + int(status.Signal()))
	case status.ExitStatus() != 0:
		return exit.StatusError(status.ExitStatus())
	default:
		return nil
	}
}

// supervisorProcess is a guard that runs.
type supervisorProcess struct {
	cmd      *exec.Cmd
	requests *os.File
	Reports  chan Report // closed at the guard's end
}

// supervisorOptions are how a guard runs a command.
type supervisorOptions struct {
	args []string
	// variables are added to its environment, as NAME=value.
	variables []string
	// group is the process group that the command belongs to; 0 is one of its own.
	group int
	// grace is how long it may take to end by itself.
	grace time.Duration
	// until is for how long it may run, on the monotonic clock, unless the guard is told another time.
	until time.Duration
}

func startSupervisor(env *term.Env, opts *supervisorOptions) (*supervisorProcess, error) {
	program, err := ownProgram()
	if err != nil {
		return nil, err
	}
	requestsIn, requests, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer requestsIn.Close()
	reports, reportsIn, err := os.Pipe()
	if err != nil {
		_ = requests.Close()
		return nil, err
	}
	defer reportsIn.Close()
	cmd := exec.Command(program, append([]string{ //nolint:gosec,noctx // it must not end before the command
		SupervisorCommand, strconv.Itoa(opts.group), opts.grace.String(), opts.until.String(),
	}, opts.args...)...)
	cmd.Args[0] = "flotilla"
	cmd.Env = append(os.Environ(), opts.variables...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = env.In, env.Out, env.Err
	cmd.ExtraFiles = []*os.File{requestsIn, reportsIn}
	cmd.WaitDelay = time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // what stops this process does not stop the guard
	g := &supervisorProcess{cmd: cmd, requests: requests, Reports: make(chan Report)}
	if err := cmd.Start(); err != nil {
		_, _ = requests.Close(), reports.Close()
		return nil, err
	}
	go func() {
		defer close(g.Reports)
		defer reports.Close()
		for from := json.NewDecoder(reports); ; {
			var report Report
			if from.Decode(&report) != nil {
				return
			}
			g.Reports <- report
		}
	}()
	return g, nil
}

// send tells the guard something. If that fails it has ended, which its reports tell.
func (g *supervisorProcess) send(o request) { _ = json.NewEncoder(g.requests).Encode(o) }

// Close waits for the guard's end, which comes by itself once it has told the command's.
func (g *supervisorProcess) Close() {
	_ = g.requests.Close()
	for range g.Reports { // until it has ended
	}
	_ = g.cmd.Wait()
}
