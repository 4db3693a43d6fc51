package cli

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/ops/config"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func newWorkGroupCommand(env *Env) *cobra.Command {
	return group("workgroup", "See who works on which part",
		newWorkGroupListCommand(env), newWorkGroupShowCommand(env), newWorkGroupSetCommand(env), newWorkGroupDeleteCommand(env))
}

func newWorkGroupListCommand(env *Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "list", Short: "List work groups", Example: "  $ flotilla workgroup list", Args: args(cobra.NoArgs),
	}
	output, prefix := bindOutput(cmd), bindPrefix(cmd, "groups")
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
		header := []string{"GROUP", "PARTITIONS", "WORKERS"}
		return printList(env, output.json(), ns.WorkGroups.List(ctx, *prefix), header, func(info *flotilla.WorkGroupInfo) (any, []string) {
			return map[string]any{"name": info.Name, "partitions": info.Settings.Partitions, "workers": info.WorkerCount},
				[]string{printable([]byte(info.Name)), strconv.Itoa(info.Settings.Partitions), strconv.Itoa(info.WorkerCount)}
		})
	})
}

// barMax is how long the bar of a worker is that has all partitions.
const barMax = 40

func newWorkGroupShowCommand(env *Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "show NAME", Short: "Show the workers of a group, and what each has", Args: args(cobra.ExactArgs(1)),
		Example: "  $ flotilla workgroup show indexers",
	}
	output := bindOutput(cmd)
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		info, err := ns.WorkGroups.Get(ctx, args[0])
		if err != nil {
			return err
		}
		if output.json() {
			return printJSON(env.Out, workGroupJSON(info))
		}
		return printWorkGroup(env, info)
	})
}

func printWorkGroup(env *Env, info *flotilla.WorkGroupInfo) error {
	rows := make([][]string, 0, len(info.Workers)+1)
	row := func(name, state, since string, partitions []int) {
		share := (len(partitions)*barMax + info.Settings.Partitions - 1) / max(info.Settings.Partitions, 1)
		rows = append(rows, []string{name, state, since, strconv.Itoa(len(partitions)), strings.Repeat("#", min(share, barMax)), ranges(partitions)})
	}
	for _, w := range info.Workers {
		state, moving := "works", 0
		var partitions []int
		for _, p := range w.Partitions {
			if partitions = append(partitions, p.Number); p.Releasing {
				moving++
			}
		}
		switch {
		case w.Away:
			state = "away"
		case w.Replaced:
			state = "being replaced"
		case moving > 0:
			state = fmt.Sprintf("gives up %d", moving)
		}
		row(printable([]byte(w.Name)), state, timeText(timestamppb.New(w.Since)), partitions)
	}
	if len(info.Free) > 0 {
		row("-", "nobody", "-", info.Free)
	}
	return printTable(env.Out, []string{"WORKER", "STATE", "SINCE", "HAS", "SHARE", "PARTITIONS"}, rows)
}

// ranges spells numbers that grow, such as 0-3,7.
func ranges(numbers []int) string {
	var text strings.Builder
	for i := 0; i < len(numbers); i++ {
		first := i
		for i+1 < len(numbers) && numbers[i+1] == numbers[i]+1 {
			i++
		}
		if text.Len() > 0 {
			text.WriteByte(',')
		}
		text.WriteString(strconv.Itoa(numbers[first]))
		if i > first {
			fmt.Fprintf(&text, "-%d", numbers[i])
		}
	}
	return text.String()
}

func workGroupJSON(info *flotilla.WorkGroupInfo) map[string]any {
	workers := make([]map[string]any, len(info.Workers))
	for i, w := range info.Workers {
		partitions := make([]map[string]any, len(w.Partitions))
		for j, p := range w.Partitions {
			partitions[j] = map[string]any{"number": p.Number, "token": formatUint(p.Token), "releasing": p.Releasing}
		}
		workers[i] = map[string]any{
			"name": w.Name, "since": timeText(timestamppb.New(w.Since)), "away": w.Away, "replaced": w.Replaced, "partitions": partitions,
		}
	}
	return map[string]any{"name": info.Name, "partitions": info.Settings.Partitions, "workers": workers, "free": append([]int{}, info.Free...)}
}

func newWorkGroupSetCommand(_ *Env) *cobra.Command {
	var settings flotilla.WorkGroupSettings
	cmd := &cobra.Command{
		Use: "set NAME", Short: "Create a work group, or change one", Args: args(cobra.ExactArgs(1)),
		Long:    "Creates a work group, or changes one. What is not given is the default.",
		Example: "  $ flotilla workgroup set indexers --partitions 32 --grace 1m",
	}
	f := cmd.Flags()
	f.IntVar(&settings.Partitions, "partitions", 0, "how many partitions there are, 1 to 4096")
	f.DurationVar(&settings.Grace, "grace", 0, "for how long the partitions of a worker that is gone wait for it")
	config.OnCommandLine(f, "grace")
	f.DurationVar(&settings.ProgressWithin, "progress-within", 0, "after how long without progress a worker loses its partitions; 0 is never")
	_ = cmd.MarkFlagRequired("partitions")
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		return ns.WorkGroups.Set(ctx, args[0], settings)
	})
}

func newWorkGroupDeleteCommand(env *Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "delete NAME", Short: "Remove a work group; its workers lose their partitions", Args: args(cobra.ExactArgs(1)),
		Example: "  $ flotilla workgroup delete indexers",
	}
	yes := bindYes(cmd)
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		if err := sure(ctx, env, *yes, fmt.Sprintf("the work group %q with its settings and assignments", args[0])); err != nil {
			return err
		}
		deleted, err := ns.WorkGroups.Delete(ctx, args[0])
		if err == nil && !deleted {
			err = notFound("there is no work group %q", args[0])
		}
		return err
	})
}
