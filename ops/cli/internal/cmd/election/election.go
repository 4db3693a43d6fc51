// Package election implements `flotilla election`, which joins and observes leader elections.
package election

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/child"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/lock"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/config"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// NewCommand returns `flotilla election`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("election", "Have one of many lead, and see who does",
		newCampaignCommand(env), newGetCommand(env), newObserveCommand(env))
}

func newGetCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "get NAME",
		Short:   "Tell who leads",
		Long:    "Prints the fencing token and the value of who leads, or \"nobody\".",
		Example: "  $ flotilla election get scheduler",
	}
	out := output.Bind(env, cmd)
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		leader, err := ns.Elections.Leader(ctx, args[0])
		if err != nil {
			return err
		}
		return printLeader(out, leader)
	})
}

func newCampaignCommand(env *term.Env) *cobra.Command {
	opts := &lock.HoldOptions{}
	var value string
	var once bool
	cmd := &cobra.Command{
		Use:   "campaign NAME [flags] -- COMMAND [ARG]...",
		Short: "Run a command while leading",
		Long: `Stands for election, and runs a command once it leads. When the leadership is lost
the command is ended, as by 'flotilla lock', before another one can lead; then it stands
again, also over an outage. Its exit status is that of the command. The command finds its
fencing token in FLOTILLA_FENCING_TOKEN.`,
		Example: `  $ flotilla election campaign scheduler --value "$(hostname)" -- ./scheduler`,
		PreRunE: opts.Parse,
		RunE: func(cmd *cobra.Command, _ []string) error {
			signals := child.CatchSignals(child.Signals()...)
			defer signal.Stop(signals)
			for ctx := cmd.Context(); ; ctx = context.WithoutCancel(ctx) { // the signal that canceled ctx went to the command
				err := runCampaign(ctx, env, signals, opts, []byte(value))
				if !errors.Is(err, exit.ErrLost) || once {
					return err
				}
				env.Note("the leadership was lost, and the command ended; standing again")
			}
		},
	}
	opts.Bind(env, cmd)
	cmd.Flags().StringVar(&value, "value", "", "what all others are told of the leader, such as an address")
	cmd.Flags().BoolVar(&once, "once", false, "do not stand again when the leadership is lost")
	config.OnCommandLine(cmd.Flags(), "once")
	return cmd
}

func runCampaign(ctx context.Context, env *term.Env, signals <-chan os.Signal, opts *lock.HoldOptions, value []byte) error {
	var leads *flotilla.Leadership
	return opts.Run(ctx, env, signals, fmt.Sprintf("the leadership of %s", term.Quote(opts.Name)),
		func(ctx context.Context, ns *flotilla.Namespace) (_ child.Claim, err error) {
			how := &flotilla.CampaignOptions{TTL: opts.TTL, Notice: opts.Notice()}
			if opts.NoWait() {
				leads, err = ns.Elections.TryCampaign(ctx, opts.Name, value, how)
			} else {
				leads, err = ns.Elections.Campaign(ctx, opts.Name, value, how)
			}
			return leads, err
		}, func(ctx context.Context) error { return leads.Resign(ctx) })
}

func newObserveCommand(env *term.Env) *cobra.Command {
	var count uint64
	cmd := &cobra.Command{
		Use:   "observe NAME",
		Short: "Print who leads, and each change of it",
		Long: `Prints who leads, and then a line whenever that changes, or what the leader says of
itself: its fencing token and its value, or "nobody". It goes on until it is ended.`,
		Example: "  $ flotilla election observe scheduler",
	}
	out := output.Bind(env, cmd)
	cmd.Flags().Uint64Var(&count, "count", 0, "end after so many lines; 0 is never")
	return api.WatchCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string, _ *api.OutageLog) error {
		return output.Follow(ctx, ns.Elections.Observe(ctx, args[0]), count, func(leader flotilla.Leader) error { return printLeader(out, leader) })
	})
}

// printLeader prints the leader. In JSON, token 0 means that there is none.
func printLeader(out *output.Printer, l flotilla.Leader) error {
	if l.Token == 0 {
		return out.PrintResult(output.Object{{"token", l.Token}, {"value?", l.Value}}, "nobody\n")
	}
	return out.PrintResult(output.Object{{"token", l.Token}, {"value?", l.Value}, {"lease", l.Lease}, {"since", l.Since}}, "%d %s\n", l.Token, term.Quote(l.Value))
}
