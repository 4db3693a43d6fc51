// Package push implements `flotilla push`, which manages the URLs that queues deliver their messages to.
package push

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/pushflags"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// NewCommand returns `flotilla push`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("push", "Deliver a queue's messages to a URL",
		newSetCommand(env), newGetCommand(env), newListCommand(env), newTestCommand(env), newRotateCommand(env), newDeleteCommand(env),
		actionCommand(env, "pause", "Pause a push target; messages wait in the queue", (*flotilla.PushTargets).Pause),
		actionCommand(env, "resume", "Resume a push target that is paused, disabled, slowed or down", (*flotilla.PushTargets).Resume),
		newResumeRestoredCommand(env))
}

func newSetCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "set QUEUE [URL]",
		Short: "Create or change a queue's push target",
		Long: `Makes the cluster POST each message of QUEUE to URL. For a new target, it prints the signing
secret, which is shown only once. Requires the queue-push and queue-receive permissions.

An existing target keeps its signing secret and the settings that you omit. --header replaces all
plain headers, and the --secret-header flags replace all secret headers. If you change the URL, you
must provide the secret headers again. A value of 0 restores a setting's default.`,
		Example: `  $ flotilla push set mails https://app.example.com/jobs
  $ flotilla push set mails --timeout 5m --secret-header-env Authorization=APP_TOKEN`,
	}
	out, flags := output.Bind(env, cmd), pushflags.BindAll(env, cmd)
	cmd.Flags().BoolVar(&flags.ClearHeaders, "clear-headers", false, "remove the current plain and secret headers")
	cmd.Flags().BoolVar(&flags.Paused, "paused", false, "also pause the target")
	config.OnCommandLine(cmd.Flags(), "clear-headers", "paused")
	cmd.PreRunE = func(_ *cobra.Command, args []string) error {
		if len(args) == 2 {
			if flags.Settings.URL = args[1]; args[1] == "" {
				return exit.Usagef("the URL is empty")
			}
		}
		return flags.Parse()
	}
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		secret, err := flags.Apply(ctx, ns, args[0], func(current *flotilla.PushTarget) error {
			if current.Version == 0 && len(args) == 1 {
				return exit.NotFoundf("queue %q has no push target: add a URL to create it", args[0])
			}
			return nil
		})
		if err != nil {
			return err
		}
		return printSecret(out, args[0], secret)
	})
}

func newRotateCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "rotate QUEUE",
		Short: "Replace a push target's signing secret",
		Long: `Replaces the signing secret, and prints the new secret once. During the overlap, requests are
signed with both secrets. Another rotation would retire the older secret early, so it requires
--force until the overlap ends.`,
		Example: "  $ flotilla push rotate mails --overlap 1h",
	}
	out, given := output.Bind(env, cmd), pushflags.BindSecret(env, cmd)
	opts := flotilla.RotatePushOptions{Overlap: cmd.Flags().Duration("overlap", 24*time.Hour, "how long the previous secret stays in use, up to 30d")}
	force := cmd.Flags().Bool("force", false, "rotate even during the overlap of an earlier rotation")
	config.OnCommandLine(cmd.Flags(), "overlap", "force")
	cmd.PreRunE = func(*cobra.Command, []string) (err error) {
		opts.SigningSecret, err = given.Read()
		return err
	}
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		current, err := ns.PushTargets.Get(ctx, args[0])
		if err != nil {
			return err
		}
		if until := current.PreviousSecretExpiresAt; !until.IsZero() && !*force {
			return fmt.Errorf("the secret was already rotated, and the previous secret is in use until %s: add --force to retire it now", output.Time(until))
		}
		secret, err := ns.PushTargets.RotateSecret(ctx, args[0], &opts)
		if err != nil {
			return err
		}
		if opts.SigningSecret != "" {
			secret = "" // keep it out of deployment logs
		}
		return printSecret(out, args[0], secret)
	})
}

func printSecret(out *output.Printer, queue, secret string) error {
	if out.JSON {
		return out.PrintJSON(output.Object{{"queue", queue}, {"signing_secret?", secret}})
	}
	return pushflags.PrintSecret(out.Env, secret)
}

func newTestCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "test QUEUE",
		Short: "Send a test request to a push target",
		Long: `Makes the cluster send one signed request of type "test", even if the target is paused. Exits with
1 if the request fails. The test changes neither the queue nor the target's health.`,
		Example: "  $ flotilla push test mails",
	}
	out := output.Bind(env, cmd)
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		ctx, cancel := context.WithTimeout(ctx, api.CallTimeout) // a cold start can outlast the client's default timeout
		defer cancel()
		a, err := ns.PushTargets.Test(ctx, args[0])
		if err != nil {
			return err
		}
		err = out.PrintResult(attemptJSON(a), "%s after %v: %s\n", outcomeOf(a), a.Duration.Round(time.Millisecond), responseOf(a))
		if err == nil && a.Error != "" {
			return exit.StatusError(1)
		}
		return err
	})
}

func newDeleteCommand(env *term.Env) *cobra.Command {
	return api.DeleteCommand(env, &cobra.Command{
		Use: "delete QUEUE", Short: "Delete a push target; messages stay in the queue", Example: "  $ flotilla push delete mails",
	}, "the push target of the queue %q with its secrets", func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		deleted, err := ns.PushTargets.Delete(ctx, args[0])
		if err == nil && !deleted {
			return exit.NotFoundf("queue %q has no push target", args[0])
		}
		return err
	})
}

// actionCommand returns a command whose only argument is a queue name.
func actionCommand(env *term.Env, verb, short string, do func(*flotilla.PushTargets, context.Context, string) error) *cobra.Command {
	return api.NamespaceCommand(env, &cobra.Command{
		Use: verb + " QUEUE", Short: short, Example: "  $ flotilla push " + verb + " mails",
	}, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		return do(ns.PushTargets, ctx, args[0])
	})
}
