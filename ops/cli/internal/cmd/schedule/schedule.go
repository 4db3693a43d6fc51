// Package schedule implements `flotilla schedule`, which manages schedules.
package schedule

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// NewCommand returns `flotilla schedule`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("schedule", "Send messages to queues on a schedule",
		newPutCommand(env), newGetCommand(env), newNextCommand(env), newListCommand(env), newRunsCommand(env),
		actionCommand(env, "run", "Send a schedule's message now", func(s *flotilla.Schedules, ctx context.Context, name string) error {
			id, err := s.Run(ctx, name)
			if err == nil {
				err = env.Println(id)
			}
			return err
		}),
		actionCommand(env, "pause", "Pause a schedule", (*flotilla.Schedules).Pause),
		actionCommand(env, "resume", "Resume a paused schedule", (*flotilla.Schedules).Resume),
		newDeleteCommand(env))
}

func newDeleteCommand(env *term.Env) *cobra.Command {
	return api.DeleteCommand(env, &cobra.Command{
		Use: "delete NAME", Short: "Delete a schedule and its run history", Example: "  $ flotilla schedule delete nightly",
	}, "the schedule %q with its run history", func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		deleted, err := ns.Schedules.Delete(ctx, args[0])
		if err == nil && !deleted {
			return exit.NotFoundf("schedule %q not found", args[0])
		}
		return err
	})
}

// actionCommand returns a command whose only argument is a schedule name.
func actionCommand(env *term.Env, verb, short string, do func(*flotilla.Schedules, context.Context, string) error) *cobra.Command {
	return api.NamespaceCommand(env, &cobra.Command{
		Use: verb + " NAME", Short: short, Example: "  $ flotilla schedule " + verb + " nightly",
	}, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		return do(ns.Schedules, ctx, args[0])
	})
}

// inZone formats a time in the given time zone.
func inZone(at time.Time, zone string) string {
	location, err := time.LoadLocation(zone)
	if err != nil {
		location = time.UTC
	}
	return at.In(location).Format("2006-01-02 15:04:05 Mon MST -07:00")
}

func newNextCommand(env *term.Env) *cobra.Command {
	var count int
	cmd := &cobra.Command{
		Use:     "next NAME",
		Short:   "Show a schedule's next run times in its time zone",
		Example: "  $ flotilla schedule next nightly --count 10",
	}
	out := output.Bind(env, cmd)
	cmd.Flags().IntVar(&count, "count", 5, "number of run times, up to 100")
	config.OnCommandLine(cmd.Flags(), "count")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		info, err := ns.Schedules.Get(ctx, args[0], count)
		if err != nil {
			return err
		}
		if info.Paused {
			env.Note("the schedule is paused: these runs are skipped until it is resumed")
		}
		if s := info.Skipping; s != nil {
			env.Notef("the schedule is skipping runs: %s, %d so far; see `flotilla schedule runs`", s.Skipped, s.Count)
		}
		for _, at := range info.Next {
			err = out.PrintResult(output.Time(at), "%s\n", inZone(at, info.Zone))
		}
		return err
	})
}

func newListCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List schedules",
		Example: "  $ flotilla schedule list",
	}
	out, prefix := output.Bind(env, cmd), cmdline.BindPrefix(cmd, "schedules")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
		header := []string{"NAME", "WHEN", "QUEUE", "NEXT"}
		return output.List(out, ns.Schedules.List(ctx, *prefix), header, func(info *flotilla.ScheduleInfo) (any, []string) {
			if info.Queue == "" { // hidden, because the credential cannot send to the queue
				return map[string]any{"name": info.Name, "paused": info.Paused}, []string{term.Quote(info.Name), "-", "-", "-"}
			}
			shown := map[string]any{"name": info.Name, "when": whenText(info), "zone": cmp.Or(info.Zone, "UTC"), "queue": info.Queue, "paused": info.Paused}
			next := "never"
			if len(info.Next) > 0 {
				shown["next"], next = output.Time(info.Next[0]), inZone(info.Next[0], info.Zone)
			}
			if s := info.Skipping; s != nil {
				shown["skipping"] = map[string]any{"count": output.Int(s.Count), "reason": s.Skipped, "since": output.Time(s.DueAt)}
				next += fmt.Sprintf(" (skipping: %s, %d so far)", s.Skipped, s.Count)
			}
			if info.Paused {
				next = "paused"
			}
			return shown, []string{term.Quote(info.Name), whenText(info), term.Quote(info.Queue), next}
		})
	})
}

// whenText returns the value of the WHEN column.
func whenText(s *flotilla.ScheduleInfo) string {
	switch {
	case s.Cron != "":
		return s.Cron
	case s.Every != 0:
		return "every " + s.Every.String()
	default:
		return "once"
	}
}

func newRunsCommand(env *term.Env) *cobra.Command {
	return api.NamespaceCommand(env, &cobra.Command{
		Use:   "runs NAME",
		Short: "Show a schedule's run history",
		Long: `Shows the last 100 entries of a schedule's run history, newest first. Skipped runs include the
reason.`,
		Example: "  $ flotilla schedule runs nightly",
	}, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		runs, err := ns.Schedules.Runs(ctx, args[0])
		if err != nil {
			return err
		}
		rows := make([][]string, len(runs))
		for i, r := range runs {
			outcome := "sent"
			switch {
			case r.Skipped != "":
				outcome = fmt.Sprintf("%d skipped through %s: %s", r.Count, output.Time(r.LastDueAt), r.Skipped)
			case r.Going:
				outcome = "in progress"
			}
			if r.Manual {
				outcome += ", manual"
			}
			message := "-"
			if r.MessageID != 0 {
				message = output.Int(r.MessageID)
			}
			rows[i] = []string{output.Time(r.DueAt), message, outcome}
		}
		return output.Table(env.Out, []string{"DUE", "MESSAGE", "OUTCOME"}, rows)
	})
}
