// Package election implements `flotilla election`, which joins and observes leader elections.
package election

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/child"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/lock"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// NewCommand returns `flotilla election`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("election", "Elect and observe leaders",
		newCampaignCommand(env), newGetCommand(env), newListCommand(env), newObserveCommand(env))
}

func newGetCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "get NAME",
		Short:   "Show the current leader",
		Long:    `Prints the leader's fencing token and value, or "nobody".`,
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

func newListCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List the elections that have a leader",
		Example: "  $ flotilla election list",
	}
	out, prefix := output.Bind(env, cmd), cmdline.BindPrefix(cmd, "elections")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
		held, err := api.Collect(ns.Locks.List(ctx, *prefix))
		if err != nil {
			return err
		}
		elections := slices.DeleteFunc(held, func(l *flotilla.LockInfo) bool { return !l.Election })
		values, err := leaderValues(ctx, ns, elections)
		if err != nil {
			return err
		}
		header := []string{"NAME", "TOKEN", "LEASE", "SINCE", "HOST", "WAITERS", "VALUE"}
		return output.List(out, output.Each(elections), header, func(l *flotilla.LockInfo) (any, []string) {
			leader := l.Holders[0]
			object := output.Object{
				{"name", l.Name},
				{"token", leader.Token},
				{"lease", leader.Lease},
				{"since", leader.Since},
				{"host?", leader.Process.Host},
				{"waiter_count", l.WaiterCount},
				{"value?", values[l.Name]},
			}
			return object, []string{
				l.Name, output.Int(leader.Token), output.Int(leader.Lease), output.Time(leader.Since), cmp.Or(leader.Process.Host, "-"), output.Int(l.WaiterCount),
				cmp.Or(string(values[l.Name]), "-"),
			}
		})
	})
}

// leaderValues returns the value of each election's leader, which a list of locks does not contain. It omits an election whose leader
// has changed since the list was read.
func leaderValues(ctx context.Context, ns *flotilla.Namespace, elections []*flotilla.LockInfo) (map[string][]byte, error) {
	values := make(map[string][]byte, len(elections))
	for _, election := range elections {
		leader, err := ns.Elections.Leader(ctx, election.Name)
		if err != nil {
			return nil, err
		}
		if leader.Token == election.Holders[0].Token {
			values[election.Name] = leader.Value
		}
	}
	return values, nil
}

func newCampaignCommand(env *term.Env) *cobra.Command {
	opts := &lock.HoldOptions{}
	var value string
	var once bool
	cmd := &cobra.Command{
		Use:   "campaign NAME [flags] -- COMMAND [ARG]...",
		Short: "Run a command as the elected leader",
		Long: `Joins an election, and runs a command after becoming leader. If leadership is lost, the command is
terminated before another candidate can lead, as with 'flotilla lock'. flotilla then campaigns
again, even across an outage. It exits with the command's status. The command receives its fencing
token in FLOTILLA_FENCING_TOKEN.`,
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
				env.Note("leadership was lost and the command was terminated; campaigning again")
			}
		},
	}
	opts.Bind(env, cmd)
	cmd.Flags().StringVar(&value, "value", "", "value to publish while leading, such as an address")
	cmd.Flags().BoolVar(&once, "once", false, "exit when leadership is lost, instead of campaigning again")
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
		Short: "Watch for leader changes",
		Long: `Prints the leader's fencing token and value, or "nobody". Prints another line whenever the leader or
its value changes, until interrupted.`,
		Example: "  $ flotilla election observe scheduler",
	}
	out := output.Bind(env, cmd)
	cmd.Flags().Uint64Var(&count, "count", 0, "exit after this many lines; 0 means no limit")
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
