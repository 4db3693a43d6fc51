package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// statusError is that of a command that was run, which has said itself what went wrong.
type statusError int

func (s statusError) Error() string {
	return fmt.Sprintf("the command has ended with the exit status %d", int(s))
}

var (
	// errLost says why a command was ended.
	errLost = errors.New("what the command was run for is lost, so it was ended")
	// errNotRun says that it did not come to it.
	errNotRun = errors.New("the command was not run")
	// errInterrupted says that Ctrl-C has ended the command, or the wait for it.
	errInterrupted = errors.New("interrupted")
)

// endInterrupted ends this process as Ctrl-C does one that does nothing about it. A shell goes
// by that: after an exit status it would go on with its script.
func endInterrupted() {
	signal.Reset(syscall.SIGINT)
	if syscall.Kill(os.Getpid(), syscall.SIGINT) == nil {
		<-time.After(time.Second) // it takes effect at once, but perhaps on another thread
	}
}

// commandSignals are those that are meant for the command.
func commandSignals() []os.Signal {
	return []os.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT}
}

// ignoredAtStart are the signals that this process was started to ignore, as by nohup, or by a
// script in its background. What is caught since looks as if it had not been.
var ignoredAtStart = slices.DeleteFunc(commandSignals(), func(s os.Signal) bool { return !signal.Ignored(s) }) //nolint:gochecknoglobals // it cannot be found out later

// catchSignals has signals kept from now on, but for those that were to be ignored: these
// are, and the command ignores them too.
func catchSignals(all ...os.Signal) chan os.Signal {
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

// untilSignal does something that ends early if a signal comes, which it returns then: also one
// that came before signals were caught, and has ended the context.
func untilSignal(ctx context.Context, signals <-chan os.Signal, do func(context.Context) error) (came os.Signal, err error) {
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

// A heldCommand runs while a lock or a leadership is held. It belongs to the process group of
// this process, so a terminal treats both as it treats the command alone: keys reach it, Ctrl-C
// ends it and the script around it, and it stops with its pipeline. What it has started is ended
// by a guard, which runs on when this process does not: see guard.
type heldCommand struct {
	args []string
	// variables are added to its environment, as NAME=value.
	variables []string
	// grace is how long it may take to end by itself.
	grace time.Duration
	// feedEvery is how often the guard is told for how long the command may run.
	feedEvery time.Duration
}

// run returns when all that the command has started has ended: with a statusError unless its
// exit status is 0, with errInterrupted, or with errLost if what it ran for was lost before.
func (c *heldCommand) run(env *Env, held heldThing, signals <-chan os.Signal) error {
	adoptOrphans() // should the guard be killed
	g, err := startGuard(env, &guardOptions{
		args: c.args, variables: c.variables, group: syscall.Getpgrp(), grace: c.grace, until: monotonic(held.LostBy()),
	})
	if err != nil {
		return fmt.Errorf("start the command's guard: %w", err)
	}
	defer g.close()
	feed := time.NewTicker(c.feedEvery)
	defer feed.Stop()
	lost, wasLost, started, fed := held.Lost(), false, false, time.Time{}
	for {
		select {
		case s := <-signals:
			// What comes from the keyboard the command gets as well, once it runs.
			if s, ok := s.(syscall.Signal); ok && (!started || !isOfKeyboard(s)) {
				g.order(order{Signal: s})
			}
		case <-feed.C:
			if until := held.LostBy(); !until.Equal(fed) {
				fed = until
				g.order(order{Until: monotonic(until)})
			}
		case <-lost:
			lost, wasLost = nil, true
			g.order(order{End: true})
		case told, ok := <-g.reports:
			if !ok {
				endDescendants(c.grace)
			}
			switch {
			case told.Started:
				started = true
			case wasLost, told.Late:
				return errLost
			case !ok:
				return errGuardEnded
			default:
				for len(signals) > 0 {
					<-signals // the command had it too
				}
				return told.err(env)
			}
		}
	}
}

// isOfKeyboard reports whether a signal comes from a terminal, which sends it to the command too.
func isOfKeyboard(s syscall.Signal) bool {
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

// monotonic is a moment on the clock that all processes of the machine have in common, which
// nobody sets.
func monotonic(t time.Time) time.Duration {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
		return 0 // there is none that does not have it; the guard would end the command
	}
	return time.Duration(now.Nano()) + time.Until(t)
}

// An order is what the guard is told, as JSON. It has one member.
type order struct {
	// Until is for how long the command may run, on the monotonic clock.
	Until time.Duration `json:",omitempty"`
	// Signal is to be passed on.
	Signal syscall.Signal `json:",omitempty"`
	// End is to be done at once.
	End bool `json:",omitempty"`
	// Remove is a directory of the holder's, which the guard removes if the holder is gone.
	Remove string `json:",omitempty"`
}

// A report is what the guard tells, as JSON: that the command has started, and how it ended.
type report struct {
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
func (r *report) err(env *Env) error {
	if r.Failed != "" {
		complain(env.Err, errors.New(r.Failed))
		return statusError(r.Code)
	}
	return endedWith(r.Status)
}

// endedWith is the exit status of a command as an error: nil, errInterrupted or a statusError.
func endedWith(status syscall.WaitStatus) error {
	switch {
	case status.Signaled() && status.Signal() == syscall.SIGINT:
		return errInterrupted
	case status.Signaled(): // as shells tell it
		return statusError(128 + int(status.Signal()))
	case status.ExitStatus() != 0:
		return statusError(status.ExitStatus())
	default:
		return nil
	}
}

// startedGuard is a guard that runs.
type startedGuard struct {
	cmd     *exec.Cmd
	orders  *os.File
	reports chan report // closed at the guard's end
}

// guardOptions are how a guard runs a command.
type guardOptions struct {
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

func startGuard(env *Env, opts *guardOptions) (*startedGuard, error) {
	program, err := ownProgram()
	if err != nil {
		return nil, err
	}
	ordersIn, orders, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer ordersIn.Close()
	reports, reportsIn, err := os.Pipe()
	if err != nil {
		_ = orders.Close()
		return nil, err
	}
	defer reportsIn.Close()
	cmd := exec.Command(program, append([]string{ //nolint:gosec,noctx // it must not end before the command
		guardCommand, strconv.Itoa(opts.group), opts.grace.String(), opts.until.String(),
	}, opts.args...)...)
	cmd.Args[0] = "flotilla"
	cmd.Env = append(os.Environ(), opts.variables...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = env.In, env.Out, env.Err
	cmd.ExtraFiles = []*os.File{ordersIn, reportsIn}
	cmd.WaitDelay = time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // what stops this process does not stop the guard
	g := &startedGuard{cmd: cmd, orders: orders, reports: make(chan report)}
	if err := cmd.Start(); err != nil {
		_, _ = orders.Close(), reports.Close()
		return nil, err
	}
	go func() {
		defer close(g.reports)
		defer reports.Close()
		for from := json.NewDecoder(reports); ; {
			var told report
			if from.Decode(&told) != nil {
				return
			}
			g.reports <- told
		}
	}()
	return g, nil
}

// order tells the guard something. If that fails it has ended, which its reports tell.
func (g *startedGuard) order(o order) { _ = json.NewEncoder(g.orders).Encode(o) }

// close waits for the guard's end, which comes by itself once it has told the command's.
func (g *startedGuard) close() {
	_ = g.orders.Close()
	for range g.reports { // until it has ended
	}
	_ = g.cmd.Wait()
}
