// Package trigger implements `flotilla trigger`, which manages the triggers that send changes of keys to queues.
package trigger

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// NewCommand returns `flotilla trigger`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("trigger", "Send changes of keys to a queue",
		newSetCommand(env), newGetCommand(env), newListCommand(env), newDeleteCommand(env),
		actionCommand(env, "pause", "Pause a trigger; it keeps its position", (*flotilla.Triggers).Pause),
		newResumeCommand(env))
}

func newSetCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "set NAME PREFIX QUEUE",
		Short: "Create or change a trigger",
		Long: `Sends a message to QUEUE for each later change of a key under PREFIX. Requires the watch permission
on PREFIX, and the queue-send permission on QUEUE and NAME.

An existing trigger keeps its unsent changes and the settings that you omit. To clear them, use
--kinds '' or --include-values=false. A paused trigger stays paused, unless a revoked credential was
the reason. To call a URL for each change, also run 'flotilla push set QUEUE URL'.`,
		Example: `  $ flotilla trigger set index users/ reindex
  $ flotilla trigger set abandoned carts/ reminders --kinds expire --include-values`,
	}
	var settings flotilla.TriggerSettings
	var opts flotilla.SetTriggerOptions
	out, kinds := output.Bind(env, cmd), cmd.Flags().StringSlice("kinds", nil, "send only these kinds of change: put, delete or expire")
	cmd.Flags().BoolVar(&settings.IncludeValues, "include-values", false, "add values of up to 16 KiB to the messages")
	cmd.Flags().BoolVar(&opts.Paused, "paused", false, "also pause the trigger")
	config.OnCommandLine(cmd.Flags(), "kinds", "include-values", "paused")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		for _, word := range *kinds {
			kind := flotilla.ChangeKind(word)
			if kind != flotilla.ChangePut && kind != flotilla.ChangeDelete && kind != flotilla.ChangeExpire {
				return exit.Usagef("invalid kind %q: expected put, delete or expire", word)
			}
			settings.Kinds = append(settings.Kinds, kind)
		}
		return nil
	}
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		t, err := update(ctx, ns.Triggers, args[0], opts, func(current *flotilla.TriggerSettings) {
			current.Prefix, current.Queue = args[1], args[2]
			cmdline.CopyIfGiven(cmd.Flags(), "kinds", &current.Kinds, settings.Kinds)
			cmdline.CopyIfGiven(cmd.Flags(), "include-values", &current.IncludeValues, settings.IncludeValues)
		})
		switch {
		case err != nil:
			return err
		case out.JSON:
			return out.PrintJSON(triggerJSON(t))
		case t.State == flotilla.TriggerPaused && !opts.Paused, t.State == flotilla.TriggerOverflowed:
			out.Notef("the trigger is still %s: see 'flotilla trigger resume'", stateOf(t))
		}
		return nil
	})
}

// updateAttempts limits the retries after concurrent changes. Every instance of a deployment may set the same trigger.
const updateAttempts = 100

// update creates a trigger or changes its settings, without undoing a concurrent change.
func update(
	ctx context.Context, triggers *flotilla.Triggers, name string, opts flotilla.SetTriggerOptions, change func(*flotilla.TriggerSettings),
) (*flotilla.Trigger, error) {
	for attempt := 1; ; attempt++ {
		current, err := triggers.Get(ctx, name)
		if errors.Is(err, flotilla.ErrTriggerNotFound) {
			current = &flotilla.Trigger{}
		} else if err != nil {
			return nil, err
		}
		change(&current.Settings)
		opts.IfVersion = &current.Version
		t, err := triggers.Set(ctx, name, current.Settings, &opts)
		if !errors.Is(err, flotilla.ErrVersionMismatch) || attempt == updateAttempts {
			return t, err
		}
	}
}

func newResumeCommand(env *term.Env) *cobra.Command {
	var acceptGap bool
	cmd := actionCommand(env, "resume", "Resume a trigger with its oldest unsent change", func(t *flotilla.Triggers, ctx context.Context, name string) error {
		if acceptGap {
			return t.AcceptGap(ctx, name)
		}
		return t.Resume(ctx, name)
	})
	cmd.Flags().BoolVar(&acceptGap, "accept-gap", false, `continue after an overflow, and report the lost changes in a message of the kind "gap"`)
	config.OnCommandLine(cmd.Flags(), "accept-gap")
	return cmd
}

func newDeleteCommand(env *term.Env) *cobra.Command {
	return api.DeleteCommand(env, &cobra.Command{
		Use: "delete NAME", Short: "Delete a trigger; its messages stay in the queue", Example: "  $ flotilla trigger delete index",
	}, "the trigger %q", func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		deleted, err := ns.Triggers.Delete(ctx, args[0])
		if err == nil && !deleted {
			return exit.NotFoundf("trigger %q not found", args[0])
		}
		return err
	})
}

// actionCommand returns a command whose only argument is a trigger's name.
func actionCommand(env *term.Env, verb, short string, do func(*flotilla.Triggers, context.Context, string) error) *cobra.Command {
	return api.NamespaceCommand(env, &cobra.Command{
		Use: verb + " NAME", Short: short, Example: "  $ flotilla trigger " + verb + " index",
	}, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		return do(ns.Triggers, ctx, args[0])
	})
}
