// Package trigger implements `flotilla trigger`, which manages the triggers that send changes of keys to queues.
package trigger

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/config"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// NewCommand returns `flotilla trigger`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("trigger", "Send changes of keys to a queue",
		newSetCommand(env), newGetCommand(env), newListCommand(env), newDeleteCommand(env),
		actionCommand(env, "pause", "Pause a trigger; it keeps its position", (*flotilla.Triggers).Pause),
		actionCommand(env, "resume", "Resume a trigger with its oldest unsent change", (*flotilla.Triggers).Resume))
}

func newSetCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "set NAME PREFIX QUEUE",
		Short: "Create a trigger or replace its settings",
		Long: `Sends a message to QUEUE for each later change of a key under PREFIX. Requires the watch permission
on PREFIX, and the queue-send permission on QUEUE and NAME.

An existing trigger keeps its position, and stays paused if it is paused. Omitted flags revert to
their defaults. To call a URL for each change, also run 'flotilla push set QUEUE URL'.`,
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
		settings.Prefix, settings.Queue = args[1], args[2]
		t, err := ns.Triggers.Set(ctx, args[0], settings, &opts)
		switch {
		case err != nil:
			return err
		case out.JSON:
			return out.PrintJSON(triggerJSON(t))
		case t.State == flotilla.TriggerPaused && !opts.Paused:
			out.Notef("the trigger is still %s: see 'flotilla trigger resume'", stateOf(t))
		}
		return nil
	})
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
