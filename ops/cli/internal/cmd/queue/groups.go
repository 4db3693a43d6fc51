package queue

import (
	"cmp"
	"context"
	"iter"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func newGroupsCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "groups QUEUE [GROUP]",
		Short: "List a queue's message groups by backlog",
		Long: `Lists the groups with the largest backlogs, with their in-flight messages, the age of their oldest
waiting message, their limit overrides and their pauses. With GROUP, it shows only that group.`,
		Example: "  $ flotilla queue groups imports\n  $ flotilla queue groups imports --overridden",
	}
	out, f := output.Bind(env, cmd), cmd.Flags()
	limit := f.Int("limit", 20, "maximum number of groups, up to 100")
	overridden := f.Bool("overridden", false, "list all groups that are paused or override a limit instead, by name")
	config.OnCommandLine(f, "limit")
	cmd.MarkFlagsMutuallyExclusive("limit", "overridden")
	cmd.PreRunE = func(_ *cobra.Command, args []string) error {
		if *overridden && len(args) == 2 {
			return exit.Usagef("--overridden lists several groups: omit it or the group")
		}
		return nil
	}
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		q := ns.Queue(args[0])
		if *overridden {
			return printGroups(out, q.OverriddenGroups(ctx))
		}
		if len(args) == 2 {
			group, err := q.Group(ctx, args[1])
			if err != nil {
				return err
			}
			return printGroups(out, output.Each([]*flotilla.QueueGroup{group}))
		}
		list, err := q.Groups(ctx, *limit)
		if err != nil {
			return err
		}
		err = printGroups(out, output.Each(list.Groups))
		if list.Approximate {
			env.Note("many groups have a similar backlog, so an omitted group may have a larger backlog than a listed one")
		} else if list.More {
			env.Note("the queue has more groups: raise --limit, or name a group")
		}
		return err
	})
}

func printGroups(out *output.Printer, groups iter.Seq2[*flotilla.QueueGroup, error]) error {
	header := []string{"GROUP", "READY", "IN FLIGHT", "OLDEST", "LIMITS", "STATE"}
	return output.List(out, groups, header, func(g *flotilla.QueueGroup) (any, []string) {
		var states []string
		if g.Stopped {
			states = append(states, "stopped")
		}
		if g.Pause != nil {
			states = append(states, "paused "+describePause(g.Pause))
		}
		shown := output.Object{
			{"name", g.Name},
			{"ready", g.Ready},
			{"in_flight", g.InFlight},
			{"oldest_age?", ageOf(g.OldestAt)},
			{"stopped?", g.Stopped},
			{"pause?", pauseJSON(g.Pause)},
			{"limits", limitsJSON(g.Limits)},
		}
		return shown, []string{
			cmp.Or(g.Name, `""`), output.Int(g.Ready), output.Int(g.InFlight), cmp.Or(ageOf(g.OldestAt), "-"), cmp.Or(describeLimits(g.Limits), "-"),
			strings.Join(states, ", "),
		}
	})
}

func newSetLimitsCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "set-limits QUEUE GROUP",
		Short: "Override the concurrency or rate limit of one message group",
		Long: `Overrides the queue's --group-in-flight-max or --group-deliveries-per-second for one group. It
changes the given limits, and keeps the others. A value of 0 removes the override.`,
		Example: `  $ flotilla queue set-limits imports customer-7 --in-flight-max 2 --deliveries-per-second 0.5
  $ flotilla queue set-limits imports customer-7 --in-flight-max 0`,
	}
	out, f := output.Bind(env, cmd), cmd.Flags()
	inFlight := f.Int("in-flight-max", 0, "maximum number of the group's in-flight messages; not for FIFO queues")
	rate := f.Float64("deliveries-per-second", 0, "maximum deliveries per second of the group")
	config.OnCommandLine(f, "in-flight-max", "deliveries-per-second")
	var change flotilla.GroupLimitsChange
	cmd.PreRunE = func(*cobra.Command, []string) error {
		if f.Changed("in-flight-max") {
			change.InFlightMax = inFlight
		}
		if f.Changed("deliveries-per-second") {
			change.DeliveriesPerSecond = rate
		}
		if change == (flotilla.GroupLimitsChange{}) {
			return exit.Usagef("expected --in-flight-max or --deliveries-per-second")
		}
		return nil
	}
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		limits, err := ns.Queue(args[0]).SetGroupLimits(ctx, args[1], change)
		if err != nil {
			return err
		}
		return out.PrintResult(limitsJSON(limits), "%s\n", cmp.Or(describeLimits(limits), "the queue's limits apply"))
	})
}

// describeLimits returns "" if there are no overrides.
func describeLimits(l flotilla.GroupLimits) string {
	var parts []string
	if l.InFlightMax > 0 {
		parts = append(parts, output.Int(l.InFlightMax)+" in flight")
	}
	if l.DeliveriesPerSecond > 0 {
		parts = append(parts, strconv.FormatFloat(l.DeliveriesPerSecond, 'f', -1, 64)+"/s")
	}
	return strings.Join(parts, ", ")
}

func limitsJSON(l flotilla.GroupLimits) output.Object {
	return output.Object{{"in_flight_max?", l.InFlightMax}, {"deliveries_per_second?", l.DeliveriesPerSecond}}
}
