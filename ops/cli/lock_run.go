package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// holdOptions are those of commands that run another one while they hold something.
type holdOptions struct {
	client clientOptions
	ttl    time.Duration
	wait   time.Duration
	// limited says that wait holds.
	limited bool
	name    string
	command []string
}

func (o *holdOptions) bind(f *pflag.FlagSet) {
	o.client.bind(f)
	f.DurationVar(&o.ttl, "ttl", 15*time.Second, "after how long without a sign of this process others may go on")
	f.DurationVar(&o.wait, "wait", 0, "how long to wait at most; 0 is not at all (default: for as long as it takes)")
}

// parse takes "NAME -- COMMAND [ARG]..." apart, or "-- NAME COMMAND [ARG]...".
func (o *holdOptions) parse(cmd *cobra.Command, args []string) error {
	dash := cmd.ArgsLenAtDash()
	if dash < 0 || dash > 1 || len(args) < 2 {
		return usageError{advisedError{errors.New("it takes a name and, behind --, the command to run"), "Usage: " + cmd.UseLine()}}
	}
	o.name, o.command = args[0], args[1:]
	if o.limited = cmd.Flags().Changed("wait"); o.wait < 0 {
		return usageError{errors.New("--wait cannot be negative")}
	}
	if o.ttl < time.Second {
		return usageError{errors.New("--ttl must be 1s at least")}
	}
	return nil
}

// notice is how long before others can go on the command is told to end.
func (o *holdOptions) notice() time.Duration { return o.ttl / 3 }

// tries says that it is not waited for.
func (o *holdOptions) tries() bool { return o.limited && o.wait == 0 }

// heldThing is a lock or a leadership.
type heldThing interface {
	Token() uint64
	Lost() <-chan struct{}
	LostBy() time.Time
}

// tellWaitingAfter is how long nothing is said of waiting.
const tellWaitingAfter = time.Second

// run takes something, and runs the command while it is held. A signal ends the wait for it, or
// is for the command.
func (o *holdOptions) run(ctx context.Context, env *Env, signals <-chan os.Signal, what string, take func(context.Context, *flotilla.Namespace) (heldThing, error), giveBack func(context.Context) error) error {
	client, err := o.client.connect()
	if err != nil {
		return err
	}
	defer client.Close()
	ns := client.Namespace(o.client.namespace)
	var held heldThing
	came, err := untilSignal(ctx, signals, func(ctx context.Context) (err error) {
		if o.wait > 0 {
			limited, cancel := context.WithTimeout(ctx, o.wait)
			defer cancel()
			ctx = limited
		}
		told := time.AfterFunc(tellWaitingAfter, func() { o.tellWaiting(ctx, env, ns, what) })
		defer told.Stop()
		held, err = take(ctx, ns)
		if deadline, ok := ctx.Deadline(); ok && !time.Now().Before(deadline) && exitCode(err) == exitFailed {
			return fmt.Errorf("%w: %w", errNotRun, err) // --wait expired before the first response
		}
		return err
	})
	if came != nil && err == nil {
		o.giveBack(ctx, env, what, giveBack)
		err = fmt.Errorf("%w: %v", errNotRun, came)
	}
	switch {
	case came == syscall.SIGINT:
		return errInterrupted
	case errors.Is(err, flotilla.ErrLeaseNotFound): // an administrator has put it out of the line
		return fmt.Errorf("%w: %w", errNotRun, err)
	case err != nil:
		return err
	}
	command := &heldCommand{
		args: o.command, grace: o.notice() * 4 / 5, feedEvery: o.ttl / 20,
		variables: []string{"FLOTILLA_FENCING_TOKEN=" + formatUint(held.Token())},
	}
	err = command.run(env, held, signals)
	if errors.Is(err, errLost) {
		o.giveBack(ctx, &Env{Err: io.Discard}, what, giveBack) // the user knows already that the lock was lost
		return err
	}
	o.giveBack(ctx, env, what, giveBack)
	select {
	case s := <-signals: // the command has ended, so the signal is for us
		if s == syscall.SIGINT {
			return errInterrupted
		}
	default:
	}
	return err
}

// tellWaiting says that it takes time, and if it is so that the server is away.
func (o *holdOptions) tellWaiting(ctx context.Context, env *Env, ns *flotilla.Namespace, what string) {
	tellf(env.Err, "flotilla: waiting for %s\n", what)
	if o.tries() {
		return
	}
	asking, cancel := context.WithTimeout(ctx, tellWaitingAfter)
	defer cancel()
	if _, err := ns.Locks.Get(asking, o.name); err != nil && ctx.Err() == nil {
		tellf(env.Err, "flotilla: trying until it can be had: %s\n", describe(err))
	}
}

func (o *holdOptions) giveBack(ctx context.Context, env *Env, what string, do func(context.Context) error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), o.notice())
	defer cancel()
	if err := do(ctx); err != nil {
		tellf(env.Err, "flotilla: %s is free only after %v: %s\n", what, o.ttl, describe(err))
	}
}

// runLock runs a command under a lock.
func runLock(ctx context.Context, env *Env, opts *holdOptions, how flotilla.AcquireOptions) error {
	how.TTL, how.Notice = opts.ttl, opts.notice()
	var lock *flotilla.Lock
	signals := catchSignals(commandSignals()...)
	defer signal.Stop(signals)
	return opts.run(ctx, env, signals, fmt.Sprintf("the lock %s", printable([]byte(opts.name))),
		func(ctx context.Context, ns *flotilla.Namespace) (_ heldThing, err error) {
			if opts.tries() {
				lock, err = ns.Locks.TryAcquire(ctx, opts.name, &how)
			} else {
				lock, err = ns.Locks.Acquire(ctx, opts.name, &how)
			}
			return lock, err
		}, func(ctx context.Context) error { return lock.Release(ctx) })
}
