// Package child runs the user's commands under a supervisor process, which terminates them and their descendants
// even if flotilla is stopped or killed.
package child

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
)

// A Process is a command without a time limit. If this process dies, the supervisor terminates the command and its
// descendants.
type Process struct {
	*supervisorProcess
	env   *term.Env
	grace time.Duration
	// group is set if the command has its own process group, whose ID is pid.
	group bool
	pid   int
}

// Start starts a command, either in this process's group or in its own. The caller must call Close.
func Start(env *term.Env, args, variables []string, grace time.Duration, ownGroup bool) (*Process, error) {
	opts := &supervisorOptions{args: args, variables: variables, group: syscall.Getpgrp(), grace: grace, until: forever}
	if ownGroup {
		opts.group = 0
	} else {
		adoptOrphans() // in case the supervisor is killed
	}
	g, err := startSupervisor(env, opts)
	if err != nil {
		return nil, err
	}
	return &Process{supervisorProcess: g, env: env, grace: grace, group: ownGroup}, nil
}

var errSupervisorKilled = errors.New("the command was terminated because its supervisor process was killed")

// Handle processes a value received from Reports. If the command has exited, done is true and err is its result.
func (c *Process) Handle(report Report, ok bool) (done bool, err error) {
	switch {
	case report.Started:
		c.pid = report.Process
		return false, nil
	case ok:
		return true, report.err(c.env)
	case !c.group:
		KillDescendants(c.grace)
	case c.pid > 0: // the command died with its supervisor, but its descendants did not
		_ = syscall.Kill(-c.pid, syscall.SIGKILL)
	}
	return true, errSupervisorKilled
}

// Stop terminates the command and its descendants. Reports delivers the result.
func (c *Process) Stop() { c.send(request{End: true}) }

// Signal sends a signal to the command.
func (c *Process) Signal(s syscall.Signal) { c.send(request{Signal: s}) }

// Forward passes on a signal that this process received, unless the terminal also sent it to the command.
func (c *Process) Forward(s os.Signal) {
	if s, ok := s.(syscall.Signal); ok && (c.pid == 0 || !fromKeyboard(s)) {
		c.Signal(s)
	}
}

// RemoveIfOrphaned makes the supervisor remove dir if this process dies while the command runs.
func (c *Process) RemoveIfOrphaned(dir string) { c.send(request{Remove: dir}) }

// GraceDefault is the default time between SIGTERM and SIGKILL.
const GraceDefault = 10 * time.Second

// A Claim is a held lock or leadership.
type Claim interface {
	Token() uint64
	Lost() <-chan struct{}
	LostBy() time.Time
}

// A HeldCommand runs while a claim is held. It shares this process's group, so the terminal treats it like a command
// that was started directly: it receives input, Ctrl-C interrupts it and the enclosing script, and it is suspended
// with its pipeline. A supervisor terminates it and its descendants even if this process is stopped or killed.
type HeldCommand struct {
	Args []string
	// Variables are added to the environment, as NAME=value.
	Variables []string
	// Grace is the time between SIGTERM and SIGKILL.
	Grace time.Duration
	// RenewEvery is how often the supervisor receives a new deadline.
	RenewEvery time.Duration
}

// Run returns once the command and its descendants have exited. The error is exit.ErrLost if the claim was lost
// first, and otherwise the result of ExitError.
func (c *HeldCommand) Run(env *term.Env, held Claim, signals <-chan os.Signal) error {
	adoptOrphans() // in case the supervisor is killed
	g, err := startSupervisor(env, &supervisorOptions{
		args: c.Args, variables: c.Variables, group: syscall.Getpgrp(), grace: c.Grace, until: monotonic(held.LostBy()),
	})
	if err != nil {
		return fmt.Errorf("start the command's supervisor: %w", err)
	}
	defer g.Close()
	feed := time.NewTicker(c.RenewEvery)
	defer feed.Stop()
	lost, wasLost, started, fed := held.Lost(), false, false, time.Time{}
	for {
		select {
		case s := <-signals:
			// A running command receives keyboard signals directly from the terminal.
			if s, ok := s.(syscall.Signal); ok && (!started || !fromKeyboard(s)) {
				g.send(request{Signal: s})
			}
		case <-feed.C:
			if until := held.LostBy(); !until.Equal(fed) {
				fed = until
				g.send(request{Until: monotonic(until)})
			}
		case <-lost:
			lost, wasLost = nil, true
			g.send(request{End: true})
		case report, ok := <-g.Reports:
			if !ok {
				KillDescendants(c.Grace)
			}
			switch {
			case report.Started:
				started = true
			case wasLost, report.Late:
				return exit.ErrLost
			case !ok:
				return errSupervisorKilled
			default:
				for len(signals) > 0 {
					<-signals // the command also received it
				}
				return report.err(env)
			}
		}
	}
}

// Signals returns the signals that are forwarded to commands.
func Signals() []os.Signal {
	return []os.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT}
}

// ignoredAtStart holds the signals that were ignored at startup, for example under nohup or in a script's background
// job. signal.Ignored no longer reports a signal once it is caught.
var ignoredAtStart = slices.DeleteFunc(Signals(), func(s os.Signal) bool { return !signal.Ignored(s) }) //nolint:gochecknoglobals // only available at startup

// CatchSignals delivers signals on the returned channel. Signals that were ignored at startup stay ignored, also in
// the command.
func CatchSignals(all ...os.Signal) chan os.Signal {
	caught := make(chan os.Signal, 8)
	for _, s := range all {
		if slices.Contains(ignoredAtStart, s) {
			signal.Ignore(s)
		} else {
			signal.Notify(caught, s)
		}
	}
	return caught
}

// UntilSignal runs do. If a signal arrives, it cancels do and returns the signal. This includes a signal that
// canceled ctx before CatchSignals was called.
func UntilSignal(ctx context.Context, signals <-chan os.Signal, do func(context.Context) error) (came os.Signal, err error) {
	doing, cancel := context.WithCancel(context.WithoutCancel(ctx)) // cancel only once the signal is known
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- do(doing) }()
	select {
	case err = <-done:
		return nil, err
	case came = <-signals:
	case <-ctx.Done():
		came = syscall.SIGTERM
		if strings.HasPrefix(context.Cause(ctx).Error(), syscall.SIGINT.String()) { // the cause that signal.NotifyContext sets
			came = syscall.SIGINT
		}
	}
	cancel()
	return came, <-done
}

// fromKeyboard reports whether a signal comes from a terminal, which sends it to the command too.
func fromKeyboard(s syscall.Signal) bool {
	if s != syscall.SIGINT && s != syscall.SIGQUIT {
		return false
	}
	terminal, err := os.Open("/dev/tty")
	if err != nil {
		return false
	}
	defer terminal.Close()
	front, err := unix.IoctlGetInt(int(terminal.Fd()), unix.TIOCGPGRP)
	return err == nil && front == syscall.Getpgrp()
}
