package queue

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func newPauseCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "pause QUEUE [GROUP]",
		Short: "Stop the deliveries of a queue, or of one message group",
		Long: `Stops deliveries to all consumers, including SQS clients and push targets, until you run
'flotilla queue unpause'. Sends continue, running jobs finish, and paused messages do not expire.
A message that was already delivered or prefetched can still start.

The group '' contains the messages that were sent without one. An earlier pause keeps its reason.`,
		Example: `  $ flotilla queue pause mails --reason 'the mail provider is down'
  $ flotilla queue pause imports customer-7`,
	}
	out := output.Bind(env, cmd)
	reason := cmd.Flags().String("reason", "", "reason to show with the pause, up to 1 KiB")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) (err error) {
		var result *flotilla.PauseResult
		if q := ns.Queue(args[0]); len(args) == 1 {
			result, err = q.Pause(ctx, *reason)
		} else {
			result, err = q.PauseGroup(ctx, args[1], *reason)
		}
		if err != nil {
			return err
		}
		defer noteIfUnused(ctx, env, ns.Queue(args[0]))
		state := "paused"
		if result.AlreadyPaused {
			state = "already paused"
		}
		shown := append(pauseJSON(&result.QueuePause), output.Member{"already_paused", result.AlreadyPaused})
		return out.PrintResult(shown, "%s %s\n", state, describePause(&result.QueuePause))
	})
}

// noteIfUnused warns about a likely typo. A queue can be paused before its first use, so a pause succeeds for any name.
func noteIfUnused(ctx context.Context, env *term.Env, q *flotilla.Queue) {
	info, err := q.Info(ctx)
	if err == nil && info.Sent == 0 && info.Settings == (flotilla.QueueSettings{}) && !info.HasPushTarget {
		env.Notef("this queue has no messages or settings: check its name and namespace")
	}
}

func newUnpauseCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "unpause QUEUE [GROUP]",
		Short: "End the pause of a queue, or of one message group",
		Long: `Ends a pause. When the queue's pause ends, paused groups stay paused. A FIFO group that stopped at a
failed message stays stopped until you run 'flotilla queue resume'.`,
		Example: "  $ flotilla queue unpause mails\n  $ flotilla queue unpause imports customer-7",
	}
	out := output.Bind(env, cmd)
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) (err error) {
		var wasPaused bool
		q, subject := ns.Queue(args[0]), "queue"
		if len(args) == 1 {
			wasPaused, err = q.Unpause(ctx)
		} else {
			subject = "group"
			wasPaused, err = q.UnpauseGroup(ctx, args[1])
		}
		if err != nil {
			return err
		}
		result := "unpaused"
		if !wasPaused {
			result = "the " + subject + " was not paused"
		}
		defer noteWhatStillBlocks(ctx, env, q, args)
		return out.PrintResult(output.Object{{"was_paused", wasPaused}}, "%s\n", result)
	})
}

func newResumeCommand(env *term.Env) *cobra.Command {
	var skip bool
	cmd := &cobra.Command{
		Use:     "resume QUEUE GROUP",
		Short:   "Resume a message group that stopped at a failed message",
		Long:    "Retries the failed message at which a FIFO group has stopped. To end a pause, use\n'flotilla queue unpause' instead.",
		Example: "  $ flotilla queue resume orders customer-7 --skip",
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 {
				return exit.Usagef("resume requires a stopped group: to end a pause, run: flotilla queue unpause %s", term.ShellQuote(args[0]))
			}
			return cmdline.ArgsFromUse(cmd.Use)(cmd, args)
		},
	}
	cmd.Flags().BoolVar(&skip, "skip", false, "dead-letter the failed message instead of retrying it")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		resumed, err := ns.Queue(args[0]).Resume(ctx, args[1], skip)
		if err != nil {
			return err
		}
		defer noteWhatStillBlocks(ctx, env, ns.Queue(args[0]), args)
		if !resumed {
			return env.Println("the group had not stopped")
		}
		return nil
	})
}

// noteWhatStillBlocks names the command for each pause or stop that still blocks the queue or group in args. It ignores errors,
// because the change itself has succeeded.
func noteWhatStillBlocks(ctx context.Context, env *term.Env, q *flotilla.Queue, args []string) {
	name := term.ShellQuote(args[0])
	info, err := q.Info(ctx)
	if err != nil {
		return
	}
	if info.Pause != nil {
		env.Notef("the queue is paused %s; to end the pause, run: flotilla queue unpause %s", describePause(info.Pause), name)
	}
	if len(args) == 1 {
		if info.PausedGroups > 0 {
			env.Notef("%s still paused; see: flotilla queue groups %s --overridden", countGroups(info.PausedGroups), name)
		}
		if info.Stopped > 0 {
			env.Notef("%s stopped at a failed message; to retry it, run: flotilla queue resume %s GROUP", countGroups(info.Stopped), name)
		}
		return
	}
	group, err := q.Group(ctx, args[1])
	if err != nil {
		return
	}
	if group.Pause != nil {
		env.Notef("the group is paused %s; to end the pause, run: flotilla queue unpause %s %s", describePause(group.Pause), name, term.ShellQuote(args[1]))
	}
	if group.Stopped {
		env.Notef("the group is stopped at a failed message; to retry it, run: flotilla queue resume %s %s", name, term.ShellQuote(args[1]))
	}
}

func countGroups(n int) string {
	if n == 1 {
		return "1 group"
	}
	return output.Int(n) + " groups"
}

// describePause returns who set a pause, when and why.
func describePause(p *flotilla.QueuePause) string {
	text := fmt.Sprintf("by %s at %s", term.Quote(p.By), output.Time(p.At))
	if p.Reason != "" {
		text += " (" + term.Quote(p.Reason) + ")"
	}
	return text
}

// pauseJSON returns nil if there is no pause.
func pauseJSON(p *flotilla.QueuePause) output.Object {
	if p == nil {
		return nil
	}
	return output.Object{{"id", p.ID}, {"by", p.By}, {"reason?", p.Reason}, {"at", p.At}}
}
