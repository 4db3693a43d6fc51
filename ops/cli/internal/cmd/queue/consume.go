package queue

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/child"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// deadStatusMax is the highest exit status that shells do not reserve.
const deadStatusMax = 125

func newConsumeCommand(env *term.Env) *cobra.Command {
	consume := flotilla.ConsumeOptions{}
	var deadStatus, snoozeStatus int
	var snoozeDelay time.Duration
	var storeStderr, hideStderr, storeResult bool
	cmd := &cobra.Command{
		Use:   "consume QUEUE [flags] -- COMMAND [ARG]...",
		Short: "Run a command for each message",
		Long: `Runs a command for each message, with the body on stdin. The environment contains
FLOTILLA_MESSAGE_ID, FLOTILLA_MESSAGE_GROUP, FLOTILLA_MESSAGE_DELIVERIES and, as JSON,
FLOTILLA_MESSAGE_ATTRIBUTES. For a scheduled message, FLOTILLA_MESSAGE_SCHEDULE and
FLOTILLA_MESSAGE_DUE hold the schedule's name and due time. A traced message sets TRACEPARENT. NUL
characters in variables are replaced with U+FFFD.

If the command exits with 0, the message is acknowledged. Otherwise, it is redelivered after a
delay. When interrupted, the consumer gives running commands 30 s to finish, and then terminates
them. If it is killed, they are terminated too. If a command is terminated or fails during shutdown,
its message is returned without counting the delivery.

If the command exits with --dead-letter-status, the message is dead-lettered without further
retries. A failed message keeps the exit status as its reason. --store-stderr adds the end of the
command's stderr, up to 1 KiB, which anyone who can view the queue can then read.

If the command exits with --snooze-status, the message is redelivered after --snooze-delay without
using an attempt. At the queue's --attempt-timeout, the attempt fails and the command is terminated.

If the queue tracks jobs, --store-result stores the command's stdout as the job's result. More than
16 KiB dead-letters the job. The command is terminated if its job is canceled.`,
		Example: `  $ flotilla queue consume mails -- ./send-mail
  $ flotilla queue consume mails --dead-letter-status 65 -- ./send-mail
  $ flotilla queue consume images --concurrency 4 -- convert - -resize 50% out.png`,
		Args: cobra.MinimumNArgs(2),
		PreRunE: func(cmd *cobra.Command, args []string) error {
			if cmd.ArgsLenAtDash() != 1 {
				return exit.Usagef("expected a queue, followed by -- and the command to run: flotilla queue consume QUEUE -- COMMAND")
			}
			if _, err := exec.LookPath(args[1]); err != nil {
				return exit.Usagef("cannot run the command: %w", err)
			}
			if deadStatus < 0 || deadStatus > deadStatusMax {
				return exit.Usagef("--dead-letter-status must be 1 to %d, or 0 for none: higher statuses mean that the command could not start or was killed by a signal", deadStatusMax)
			}
			if snoozeStatus < 0 || snoozeStatus > deadStatusMax || snoozeStatus != 0 && snoozeStatus == deadStatus {
				return exit.Usagef("--snooze-status must be 1 to %d, or 0 for none, and must differ from --dead-letter-status", deadStatusMax)
			}
			if snoozeDelay < 0 || errors.Is(flotilla.Snooze(snoozeDelay), flotilla.ErrInvalid) {
				return exit.Usagef("--snooze-delay must be from 0s to 12h")
			}
			return nil
		},
	}
	f := cmd.Flags()
	f.IntVar(&consume.Concurrency, "concurrency", 1, "maximum number of concurrent commands")
	f.DurationVar(&consume.Visibility, "visibility", 0, "visibility timeout, extended while the command runs; messages are redelivered after it if this machine fails (default 30s)")
	f.IntVar(&deadStatus, "dead-letter-status", 0, "exit status, from 1 to 125, that dead-letters the message immediately (default none)")
	f.IntVar(&snoozeStatus, "snooze-status", 0, "exit status, from 1 to 125, that postpones the message without using an attempt (default none)")
	f.DurationVar(&snoozeDelay, "snooze-delay", time.Minute, "how long --snooze-status postpones the message, up to 12h")
	f.BoolVar(&storeStderr, "store-stderr", false, "store the end of the command's stderr with a failed message")
	f.BoolVar(&hideStderr, "hide-stderr", false, "never read the command's stderr, so that it can be a terminal; overrides --store-stderr")
	f.BoolVar(&storeResult, "store-result", false, "store the command's stdout as the result of a tracked job, instead of printing it")
	consume.OnError = func(m *flotilla.Message, err error) {
		if failed, ok := errors.AsType[*commandError](err); ok {
			err = failed.cause // its stderr was already printed
		}
		env.Notef("message %d: %s", m.ID, strings.TrimPrefix(err.Error(), "flotilla: "))
	}
	return api.WatchCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string, _ *api.OutageLog) error {
		command := &messageCommand{
			env: env, args: args[1:], ending: ctx, grace: child.GraceDefault, deadStatus: exit.StatusError(deadStatus),
			snoozeStatus: exit.StatusError(snoozeStatus), snoozeDelay: snoozeDelay,
			hideStderr: hideStderr, storeStderr: storeStderr, storeResult: storeResult,
		}
		if consume.Visibility > 0 { // the command must exit before the message is redelivered
			command.grace = min(command.grace, consume.Visibility/3)
		}
		return ns.Queue(args[0]).Consume(ctx, command.run, &consume)
	})
}

// forEnvironment makes untrusted text safe for an environment variable, where a NUL would keep the command from
// starting. It replaces each NUL, because removing it could turn the text into a different valid value.
func forEnvironment(text string) string { return strings.ReplaceAll(text, "\x00", "\uFFFD") }

// A messageCommand is what `queue consume` runs for each message.
type messageCommand struct {
	env  *term.Env
	args []string
	// ending is canceled when the consumer starts to shut down.
	ending context.Context //nolint:containedctx // shared by all messages
	grace  time.Duration
	// deadStatus and snoozeStatus are the exit statuses that dead-letter and postpone the message, or 0 for none.
	deadStatus, snoozeStatus             exit.StatusError
	snoozeDelay                          time.Duration
	hideStderr, storeStderr, storeResult bool
}

// run runs the command for a message, and terminates it if ctx is canceled.
func (c *messageCommand) run(ctx context.Context, m *flotilla.Message) error {
	env := &term.Env{In: bytes.NewReader(m.Body), Out: c.env.Out, Err: c.env.Err}
	var result resultBuffer
	if c.storeResult && m.Tracked {
		env.Out = &result
	}
	variables := messageVariables(m)
	if !c.hideStderr { // the supervisor relays it, so that neither a closed pipe nor the terminal's job control stops the command
		variables = append(variables, child.KeepStderr)
	}
	// The command has its own process group, so that Ctrl-C stops the consumer but not the work in progress.
	command, err := child.Start(env, c.args, variables, c.grace, true)
	if err != nil {
		return err
	}
	closeCommand := sync.OnceFunc(command.Close)
	defer closeCommand()
	for done := ctx.Done(); ; {
		select {
		case <-done:
			done = nil
			command.Stop()
		case report, ok := <-command.Reports:
			ended, err := command.Handle(report, ok)
			if ended && err == nil && done == nil { // it may have handled the signal, and stopped early
				return c.settle(ctx, m, errors.New("the command was terminated before it finished"), nil)
			}
			if ended && err == nil {
				closeCommand() // waits until stdout has been copied
				return m.SetResult(result)
			}
			if ended && !c.storeStderr {
				return c.settle(ctx, m, err, nil)
			}
			if ended {
				return c.settle(ctx, m, err, report.Stderr)
			}
		}
	}
}

// A resultBuffer keeps one byte more than fits in a result. It discards the rest, so that the command can finish.
type resultBuffer []byte

func (b *resultBuffer) Write(p []byte) (int, error) {
	*b = append(*b, p[:min(len(p), flotilla.JobResultBytesMax+1-len(*b))]...)
	return len(p), nil
}

// interruptedWithin is how long to wait for a signal that killed the command to also reach this process.
const interruptedWithin = time.Second

// settle handles a failed command. If a shutdown interrupted the command, it returns the message without
// counting the delivery. systemd signals all processes of a service, so the command may exit just before the shutdown
// begins.
func (c *messageCommand) settle(ctx context.Context, m *flotilla.Message, failed error, stderr []byte) error {
	if errors.Is(context.Cause(ctx), flotilla.ErrReceiptStale) {
		return errors.New("the command was terminated, because the job was canceled or its visibility timeout expired")
	}
	if ctx.Err() != nil {
		return failed
	}
	if errors.Is(failed, c.snoozeStatus) {
		return flotilla.Snooze(c.snoozeDelay)
	}
	if status, ok := errors.AsType[exit.StatusError](failed); errors.Is(failed, exit.ErrInterrupted) || ok && slices.ContainsFunc(child.Signals(), func(s os.Signal) bool {
		s1, ok := s.(syscall.Signal)
		return ok && int(status) == 128+int(s1)
	}) {
		pacing.Sleep(c.ending, interruptedWithin)
	}
	if c.ending.Err() == nil {
		if errors.Is(failed, c.deadStatus) {
			return flotilla.Permanent(&commandError{fmt.Errorf("%w, which matches --dead-letter-status", failed), stderr})
		}
		return &commandError{failed, stderr}
	}
	if err := m.Return(ctx); err != nil {
		return errors.Join(failed, err)
	}
	return nil
}

// messageVariables returns the environment variables for a message. The trace context uses the OpenTelemetry names.
func messageVariables(m *flotilla.Message) []string {
	attributes := []byte("{}")
	if len(m.Attributes) > 0 {
		attributes, _ = json.Marshal(m.Attributes) // cannot fail for strings
	}
	variables := []string{
		"FLOTILLA_MESSAGE_ID=" + output.Int(m.ID), "FLOTILLA_MESSAGE_GROUP=" + forEnvironment(m.Group),
		"FLOTILLA_MESSAGE_DELIVERIES=" + output.Int(m.Deliveries), "FLOTILLA_MESSAGE_ATTRIBUTES=" + string(attributes),
	}
	for _, a := range []struct{ attribute, variable string }{
		{"flotilla-schedule", "FLOTILLA_MESSAGE_SCHEDULE"},
		{"flotilla-due", "FLOTILLA_MESSAGE_DUE"},
		{"traceparent", "TRACEPARENT"},
		{"tracestate", "TRACESTATE"},
		{"baggage", "BAGGAGE"},
	} {
		if value, ok := m.Attributes[a.attribute]; ok {
			variables = append(variables, a.variable+"="+forEnvironment(value))
		}
	}
	return variables
}
