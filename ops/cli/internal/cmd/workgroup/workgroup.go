// Package workgroup implements `flotilla workgroup`, which manages work groups.
package workgroup

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// NewCommand returns `flotilla workgroup`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("workgroup", "Manage work groups and view partition assignments",
		newListCommand(env), newGetCommand(env), newSetCommand(env), newDeleteCommand(env))
}

func newListCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "list", Short: "List work groups", Example: "  $ flotilla workgroup list",
	}
	out, prefix := output.Bind(env, cmd), cmdline.BindPrefix(cmd, "groups")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
		header := []string{"GROUP", "PARTITIONS", "WORKERS"}
		return output.List(out, ns.WorkGroups.List(ctx, *prefix), header, func(info *flotilla.WorkGroupInfo) (any, []string) {
			return map[string]any{"name": info.Name, "partitions": info.Settings.Partitions, "workers": info.WorkerCount},
				[]string{term.Quote(info.Name), output.Int(info.Settings.Partitions), output.Int(info.WorkerCount)}
		})
	})
}

// barMax is the bar width for a worker that owns all partitions.
const barMax = 40

func newGetCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "get NAME", Aliases: []string{"show"}, Short: "Show a group's workers and their partitions",
		Example: "  $ flotilla workgroup get indexers",
	}
	out := output.Bind(env, cmd)
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		info, err := ns.WorkGroups.Get(ctx, args[0])
		if err != nil {
			return err
		}
		if out.JSON {
			return out.PrintJSON(workGroupJSON(info))
		}
		return printWorkGroup(env, info)
	})
}

func printWorkGroup(env *term.Env, info *flotilla.WorkGroupInfo) error {
	rows := make([][]string, 0, len(info.Workers)+1)
	row := func(name, state, since string, partitions []int) {
		share := (len(partitions)*barMax + info.Settings.Partitions - 1) / max(info.Settings.Partitions, 1)
		rows = append(rows, []string{name, state, since, output.Int(len(partitions)), strings.Repeat("#", min(share, barMax)), output.Ranges(partitions)})
	}
	for _, w := range info.Workers {
		state, moving := "active", 0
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
			state = fmt.Sprintf("releasing %d", moving)
		}
		row(term.Quote(w.Name), state, output.Time(w.Since), partitions)
	}
	if len(info.Free) > 0 {
		row("-", "unassigned", "-", info.Free)
	}
	return output.Table(env.Out, []string{"WORKER", "STATE", "SINCE", "COUNT", "SHARE", "PARTITIONS"}, rows)
}

func workGroupJSON(info *flotilla.WorkGroupInfo) map[string]any {
	workers := make([]map[string]any, len(info.Workers))
	for i, w := range info.Workers {
		partitions := make([]map[string]any, len(w.Partitions))
		for j, p := range w.Partitions {
			partitions[j] = map[string]any{"number": p.Number, "token": output.Int(p.Token), "releasing": p.Releasing}
		}
		workers[i] = map[string]any{
			"name": w.Name, "since": output.Time(w.Since), "away": w.Away, "replaced": w.Replaced, "partitions": partitions,
		}
	}
	return map[string]any{"name": info.Name, "partitions": info.Settings.Partitions, "workers": workers, "free": append([]int{}, info.Free...)}
}

func newSetCommand(env *term.Env) *cobra.Command {
	var settings flotilla.WorkGroupSettings
	cmd := &cobra.Command{
		Use: "set NAME", Short: "Create or update a work group",
		Long:    "Creates a work group, or changes the given settings and keeps the others. A duration of 0 turns\nits setting off.",
		Example: "  $ flotilla workgroup set indexers --partitions 32 --grace 1m",
	}
	f := cmd.Flags()
	f.IntVar(&settings.Partitions, "partitions", 0, "number of partitions, from 1 to 4096; required for a new group")
	f.DurationVar(&settings.Grace, "grace", 0, "how long to reserve a lost worker's partitions for its return")
	config.OnCommandLine(f, "grace")
	f.DurationVar(&settings.ProgressWithin, "progress-within", 0, "reassign a worker's partitions after this long without progress; 0 disables it")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		return ns.WorkGroups.Update(ctx, args[0], func(current *flotilla.WorkGroupSettings) {
			cmdline.CopyIfGiven(f, "partitions", &current.Partitions, settings.Partitions)
			cmdline.CopyIfGiven(f, "grace", &current.Grace, settings.Grace)
			cmdline.CopyIfGiven(f, "progress-within", &current.ProgressWithin, settings.ProgressWithin)
		})
	})
}

func newDeleteCommand(env *term.Env) *cobra.Command {
	return api.DeleteCommand(env, &cobra.Command{
		Use: "delete NAME", Short: "Delete a work group; its workers lose their partitions",
		Example: "  $ flotilla workgroup delete indexers",
	}, "the work group %q with its settings and assignments", func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		deleted, err := ns.WorkGroups.Delete(ctx, args[0])
		if err == nil && !deleted {
			err = exit.NotFoundf("work group %q not found", args[0])
		}
		return err
	})
}
