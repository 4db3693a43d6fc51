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

// A Process runs for as long as it likes, but not when this process is gone: then a guard ends it, with all that
// it has started.
type Process struct {
	*supervisorProcess
	env   *term.Env
	grace time.Duration
	// group is whether the command has a process group of its own, whose number is that of its process.
	group bool
	pid   int
}

// Start starts a command, in the process group of this process or in one of its own.
func Start(env *term.Env, args, variables []string, grace time.Duration, ownGroup bool) (*Process, error) {
	opts := &supervisorOptions{args: args, variables: variables, group: syscall.Getpgrp(), grace: grace, until: forever}
	if ownGroup {
		opts.group = 0
	} else {
		adoptOrphans() // should the guard be killed
	}
	g, err := startSupervisor(env, opts)
	if err != nil {
		return nil, err
	}
	return &Process{supervisorProcess: g, env: env, grace: grace, group: ownGroup}, nil
}

var errSupervisorKilled = errors.New("the command's guard was ended, and so was the command")

// Handle handles one report of the guard. done is whether the command has ended, and err is its result.
func (c *Process) Handle(report Report, ok bool) (done bool, err error) {
	switch {
	case report.Started:
		c.pid = report.Process
		return false, nil
	case ok:
		return true, report.err(c.env)
	case !c.group:
		KillDescendants(c.grace)
	case c.pid > 0: // the command was killed with its guard, but not what it had started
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

// GraceDefault is how long a command may take to end that has to, as this process is gone.
const GraceDefault = 10 * time.Second

// Claim is a lock or a leadership.
type Claim interface {
	Token() uint64
	Lost() <-chan struct{}
	LostBy() time.Time
}

// A HeldCommand runs while a lock or a leadership is held. It belongs to the process group of
// this process, so a terminal treats both as it treats the command alone: keys reach it, Ctrl-C
// ends it and the script around it, and it stops with its pipeline. What it has started is ended
// by a guard, which runs on when this process does not: see guard.
type HeldCommand struct {
	Args []string
	// Variables are added to its environment, as NAME=value.
	Variables []string
	// Grace is how long it may take to end by itself.
	Grace time.Duration
	// RenewEvery is how often the guard is told for how long the command may run.
	RenewEvery time.Duration
}

// Run returns when all that the command has started has ended: with a statusError unless its
// exit status is 0, with errInterrupted, or with errLost if what it ran for was lost before.
func (c *HeldCommand) Run(env *term.Env, held Claim, signals <-chan os.Signal) error {
	adoptOrphans() // should the guard be killed
	g, err := startSupervisor(env, &supervisorOptions{
		args: c.Args, variables: c.Variables, group: syscall.Getpgrp(), grace: c.Grace, until: monotonic(held.LostBy()),
	})
	if err != nil {
		return fmt.Errorf("start the command's guard: %w", err)
	}
	defer g.Close()
	feed := time.NewTicker(c.RenewEvery)
	defer feed.Stop()
	lost, wasLost, started, fed := held.Lost(), false, false, time.Time{}
	for {
		select {
		case s := <-signals:
			// What comes from the keyboard the command gets as well, once it runs.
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
					<-signals // the command had it too
				}
				return report.err(env)
			}
		}
	}
}

// Signals are those that are meant for the command.
func Signals() []os.Signal {
	return []os.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT}
}

// ignoredAtStart are the signals that this process was started to ignore, as by nohup, or by a
// script in its background. What is caught since looks as if it had not been.
var ignoredAtStart = slices.DeleteFunc(Signals(), func(s os.Signal) bool { return !signal.Ignored(s) }) //nolint:gochecknoglobals // it cannot be found out later

// CatchSignals has signals kept from now on, but for those that were to be ignored: these
// are, and the command ignores them too.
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

// UntilSignal does something that ends early if a signal comes, which it returns then: also one
// that came before signals were caught, and has ended the context.
func UntilSignal(ctx context.Context, signals <-chan os.Signal, do func(context.Context) error) (came os.Signal, err error) {
	doing, cancel := context.WithCancel(context.WithoutCancel(ctx)) // or there would be no telling why it ended
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- do(doing) }()
	select {
	case err = <-done:
		return nil, err
	case came = <-signals:
	case <-ctx.Done():
		came = syscall.SIGTERM
		if strings.HasPrefix(context.Cause(ctx).Error(), syscall.SIGINT.String()) { // as signal.NotifyContext tells it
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
