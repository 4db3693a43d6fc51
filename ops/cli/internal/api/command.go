// Package api creates API clients for commands. Functions such as NamespaceCommand and AdminCommand add the
// connection flags to a command, and pass a client to its action. Parse arguments in PreRunE, which runs before
// connecting.
package api

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/node"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// CallTimeout limits a single administrative call, or a command that makes only a few.
const CallTimeout = time.Minute

// A RunFunc is the action of a command that needs a client of type C.
type RunFunc[C any] = func(ctx context.Context, client C, out *output.Printer, args []string) error

// NamespaceCommand completes cmd as a command that runs in a namespace.
func NamespaceCommand(env *term.Env, cmd *cobra.Command, run func(ctx context.Context, ns *flotilla.Namespace, args []string) error) *cobra.Command {
	opts := BindNamespace(env, cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return opts.WithNamespace(func(ns *flotilla.Namespace) error { return run(cmd.Context(), ns, args) })
	}
	return cmd
}

// DeleteCommand is NamespaceCommand for a command that asks before it deletes its first argument. what describes the
// loss in the prompt, with a %q for the argument.
func DeleteCommand(env *term.Env, cmd *cobra.Command, what string, run func(ctx context.Context, ns *flotilla.Namespace, args []string) error) *cobra.Command {
	yes := cmdline.BindYes(cmd)
	return NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		if err := env.ConfirmDelete(ctx, *yes, fmt.Sprintf(what, args[0])); err != nil {
			return err
		}
		return run(ctx, ns, args)
	})
}

// WatchCommand is NamespaceCommand for a command that runs until it is interrupted. It reports outages on stderr.
func WatchCommand(env *term.Env, cmd *cobra.Command, run func(ctx context.Context, ns *flotilla.Namespace, args []string, outages *OutageLog) error) *cobra.Command {
	opts := BindNamespace(env, cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		outages := opts.LogOutages()
		defer outages.Stop()
		return opts.WithNamespace(func(ns *flotilla.Namespace) error { return run(cmd.Context(), ns, args, outages) })
	}
	return cmd
}

// ClientCommand completes cmd as a command that uses an API key, but no particular namespace.
func ClientCommand(env *term.Env, cmd *cobra.Command, run func(ctx context.Context, client *flotilla.Client, cfg flotilla.Config, args []string) error) *cobra.Command {
	opts := BindClient(env, cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return opts.With(func(client *flotilla.Client, cfg flotilla.Config) error { return run(cmd.Context(), client, cfg, args) })
	}
	return cmd
}

// AdminCommand completes cmd as an operator command that must finish within CallTimeout.
func AdminCommand(env *term.Env, cmd *cobra.Command, run RunFunc[AdminClient]) *cobra.Command {
	return LongAdminCommand(env, cmd, withTimeout(run))
}

// LongAdminCommand is AdminCommand without a timeout.
func LongAdminCommand(env *term.Env, cmd *cobra.Command, run RunFunc[AdminClient]) *cobra.Command {
	opts := BindAdmin(env, cmd)
	return withClient(cmd, opts.Out, opts.Connect, run)
}

// AdminAction is AdminCommand for an action whose only result is the confirmation that run returns.
func AdminAction(env *term.Env, cmd *cobra.Command, run func(ctx context.Context, client AdminClient, args []string) (done string, err error)) *cobra.Command {
	return AdminCommand(env, cmd, func(ctx context.Context, client AdminClient, out *output.Printer, args []string) error {
		done, err := run(ctx, client, args)
		if err != nil {
			return err
		}
		return out.PrintDone(done)
	})
}

// StatusCommand completes cmd as a command that prints part of a node's /status page. It needs no credential. The page's
// warning, if any, follows on stderr.
func StatusCommand(env *term.Env, cmd *cobra.Command, show func(*output.Printer, *node.Status) error) *cobra.Command {
	opts := BindOps(env, cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		status := new(node.Status)
		if err := opts.status(cmd.Context(), status); err != nil {
			return err
		}
		if warning := status.Warning(); warning != "" {
			defer env.Note(warning)
		}
		return show(opts.Out, status)
	}
	return cmd
}

// withClient makes cmd connect and then run.
func withClient[C any](cmd *cobra.Command, out *output.Printer, connect func() (C, error), run RunFunc[C]) *cobra.Command {
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		client, err := connect()
		if err != nil {
			return err
		}
		return run(cmd.Context(), client, out, args)
	}
	return cmd
}

func withTimeout[C any](run RunFunc[C]) RunFunc[C] {
	return func(ctx context.Context, client C, out *output.Printer, args []string) error {
		ctx, cancel := context.WithTimeout(ctx, CallTimeout)
		defer cancel()
		return run(ctx, client, out, args)
	}
}
