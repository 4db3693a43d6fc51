package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/config"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func newElectionCommand(env *Env) *cobra.Command {
	return group("election", "Have one of many lead, and see who does",
		newElectionCampaignCommand(env), newElectionGetCommand(env), newElectionObserveCommand(env))
}

func newElectionGetCommand(env *Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "get NAME",
		Short:   "Tell who leads",
		Long:    "Prints the fencing token and the value of who leads, or \"nobody\".",
		Example: "  $ flotilla election get scheduler",
		Args:    args(cobra.ExactArgs(1)),
	}
	output := bindOutput(cmd)
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		leader, err := ns.Elections.Leader(ctx, args[0])
		if err != nil {
			return err
		}
		return printLeader(env, output.json(), leader)
	})
}

func newElectionCampaignCommand(env *Env) *cobra.Command {
	opts := &holdOptions{}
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
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := opts.parse(cmd, args); err != nil {
				return err
			}
			signals := catchSignals(commandSignals()...)
			defer signal.Stop(signals)
			for ctx := cmd.Context(); ; ctx = context.WithoutCancel(ctx) { // the command had what ended it
				err := runCampaign(ctx, env, signals, opts, []byte(value))
				if !errors.Is(err, errLost) || once {
					return err
				}
				tell(env.Err, "flotilla: the leadership was lost, and the command ended; standing again")
			}
		},
	}
	opts.bind(cmd.Flags())
	cmd.Flags().StringVar(&value, "value", "", "what all others are told of the leader, such as an address")
	cmd.Flags().BoolVar(&once, "once", false, "do not stand again when the leadership is lost")
	config.OnCommandLine(cmd.Flags(), "once")
	return cmd
}

func runCampaign(ctx context.Context, env *Env, signals <-chan os.Signal, opts *holdOptions, value []byte) error {
	var leads *flotilla.Leadership
	return opts.run(ctx, env, signals, fmt.Sprintf("the leadership of %s", printable([]byte(opts.name))),
		func(ctx context.Context, ns *flotilla.Namespace) (_ heldThing, err error) {
			how := &flotilla.CampaignOptions{TTL: opts.ttl, Notice: opts.notice()}
			if opts.tries() {
				leads, err = ns.Elections.TryCampaign(ctx, opts.name, value, how)
			} else {
				leads, err = ns.Elections.Campaign(ctx, opts.name, value, how)
			}
			return leads, err
		}, func(ctx context.Context) error { return leads.Resign(ctx) })
}

func newElectionObserveCommand(env *Env) *cobra.Command {
	var count uint64
	cmd := &cobra.Command{
		Use:   "observe NAME",
		Short: "Print who leads, and each change of it",
		Long: `Prints who leads, and then a line whenever that changes, or what the leader says of
itself: its fencing token and its value, or "nobody". It goes on until it is ended.`,
		Example: "  $ flotilla election observe scheduler",
		Args:    args(cobra.ExactArgs(1)),
	}
	output := bindOutput(cmd)
	cmd.Flags().Uint64Var(&count, "count", 0, "end after so many lines; 0 is never")
	return lastingCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string, _ *interruptions) error {
		return follow(ctx, ns.Elections.Observe(ctx, args[0]), count, func(leader flotilla.Leader) error { return printLeader(env, output.json(), leader) })
	})
}

// printLeader prints who leads; in JSON the token is 0 if nobody does.
func printLeader(env *Env, asJSON bool, l flotilla.Leader) error {
	if asJSON {
		shown := object{{"token", l.Token}, {"value?", l.Value}}
		if l.Token != 0 {
			shown = append(shown, member{"lease", l.Lease}, member{"since", l.Since})
		}
		return printJSON(env.Out, shown)
	}
	line := "nobody"
	if l.Token != 0 {
		line = fmt.Sprintf("%d %s", l.Token, printable(l.Value))
	}
	return say(env.Out, line)
}
