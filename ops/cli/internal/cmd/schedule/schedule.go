// Package schedule implements `flotilla schedule`, which manages schedules.
package schedule

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/config"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// NewCommand returns `flotilla schedule`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("schedule", "Send messages to queues when they are due",
		newPutCommand(env), newNextCommand(env), newListCommand(env), newRunsCommand(env),
		actionCommand(env, "run", "Send a schedule's message now", func(s *flotilla.Schedules, ctx context.Context, name string) error {
			id, err := s.Run(ctx, name)
			if err == nil {
				err = env.Println(id)
			}
			return err
		}),
		actionCommand(env, "pause", "Have a schedule pause", (*flotilla.Schedules).Pause),
		actionCommand(env, "resume", "Have a schedule go on that pauses", (*flotilla.Schedules).Resume),
		newDeleteCommand(env))
}

func newDeleteCommand(env *term.Env) *cobra.Command {
	return api.DeleteCommand(env, &cobra.Command{
		Use: "delete NAME", Short: "Remove a schedule with its ledger", Example: "  $ flotilla schedule delete nightly",
	}, "the schedule %q with its ledger", func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		deleted, err := ns.Schedules.Delete(ctx, args[0])
		if err == nil && !deleted {
			return exit.NotFoundf("there is no schedule %q", args[0])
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

// overlapValue is the value of --overlap.
func overlapValue(to *flotilla.Overlap) pflag.Value {
	policies := map[string]flotilla.Overlap{"skip": flotilla.OverlapSkip, "queue-one": flotilla.OverlapQueueOne, "allow": flotilla.OverlapAllow}
	return cmdline.Value("policy", "skip", func(text string) error {
		policy, ok := policies[text]
		if !ok {
			return errors.New("takes skip, queue-one or allow")
		}
		*to = policy
		return nil
	})
}

func newPutCommand(env *term.Env) *cobra.Command {
	var s flotilla.Schedule
	var at, endsAt string
	var catchUp int
	cmd := &cobra.Command{
		Use:   "put NAME QUEUE [BODY]",
		Short: "Make a schedule, or change one",
		Long: `Makes a schedule that sends BODY to QUEUE, and prints when it is due next. With "-" the body is
read from the input. All of an existing schedule is replaced. One whose time is over can be put
again as it is: nothing is sent.

When clocks change, a cron line that names its hours is due once on that day: right after the gap
if its time is left out, and the first time if it comes twice. One for every hour keeps its pace.`,
		Example: `  $ flotilla schedule put nightly reports all --cron '30 2 * * *' --zone Europe/Berlin
  $ flotilla schedule put cleanup jobs '{"task":"cleanup"}' --every 15m
  $ flotilla schedule put launch mails go --at 2030-01-31T08:00:00Z`,
		PreRunE: func(cmd *cobra.Command, args []string) (err error) {
			s.Name, s.Queue = args[0], args[1]
			if err := cmp.Or(cmdline.ParseTime("at", at, &s.At), cmdline.ParseTime("ends-at", endsAt, &s.EndsAt)); err != nil {
				return err
			}
			if cmd.Flags().Changed("catch-up") {
				s.CatchUp = &catchUp
			}
			if len(args) == 3 {
				s.Body, err = env.ArgOrInput(args, 2, "message")
			}
			return err
		},
	}
	f := cmd.Flags()
	f.StringVar(&s.Cron, "cron", "", "a cron line: minute, hour, day of month, month, day of week")
	f.StringVar(&s.Zone, "zone", "", "the time zone of the cron line, such as Europe/Berlin (UTC)")
	f.DurationVar(&s.Every, "every", 0, "again and again after so much time")
	f.StringVar(&at, "at", "", "once, at a moment such as 2030-01-31T08:00:00Z")
	f.StringVar(&endsAt, "ends-at", "", "no runs after this moment")
	f.DurationVar(&s.Jitter, "jitter", 0, "send runs up to so much later")
	f.IntVar(&catchUp, "catch-up", 1, "how many missed runs to make up for")
	f.Var(overlapValue(&s.Overlap), "overlap", "what happens to a run while the one before is going on: skip, queue-one or allow")
	config.OnCommandLine(f, "zone", "overlap")
	f.StringVar(&s.Group, "group", "", "the group of the messages")
	f.IntVar(&s.Priority, "priority", 0, "their priority, 0 to 9")
	f.StringToStringVar(&s.Attributes, "attribute", nil, "facts about them, as name=value")
	cmd.MarkFlagsOneRequired("cron", "every", "at")
	cmd.MarkFlagsMutuallyExclusive("cron", "every", "at")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
		next, err := ns.Schedules.Put(ctx, s)
		switch {
		case err != nil:
		case next.IsZero():
			err = env.Println("not due again: its time is over")
		default:
			err = env.Println("next at", inZone(next, s.Zone))
		}
		return err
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
		Short:   "Print when a schedule is due next, by the clocks of its zone",
		Example: "  $ flotilla schedule next nightly --count 10",
	}
	out := output.Bind(env, cmd)
	cmd.Flags().IntVar(&count, "count", 5, "how many, up to 100")
	config.OnCommandLine(cmd.Flags(), "count")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		info, err := ns.Schedules.Get(ctx, args[0], count)
		if err != nil {
			return err
		}
		if info.Paused {
			env.Note("the schedule pauses: these are left out until it goes on")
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
				next = "pauses"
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
		Use:     "runs NAME",
		Short:   "Tell what became of a schedule's due times",
		Long:    "Tells the newest 100 entries of a schedule's ledger, the newest first: runs, and times that were\nleft out, with the reason.",
		Example: "  $ flotilla schedule runs nightly",
	}, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		runs, err := ns.Schedules.Runs(ctx, args[0])
		if err != nil {
			return err
		}
		rows := make([][]string, len(runs))
		for i, r := range runs {
			became := "sent"
			switch {
			case r.Skipped != "":
				became = fmt.Sprintf("%d left out up to %s: %s", r.Count, output.Time(r.LastDueAt), r.Skipped)
			case r.Going:
				became = "going on"
			}
			if r.Manual {
				became += ", asked for"
			}
			message := "-"
			if r.MessageID != 0 {
				message = output.Int(r.MessageID)
			}
			rows[i] = []string{output.Time(r.DueAt), message, became}
		}
		return output.Table(env.Out, []string{"DUE", "MESSAGE", "BECAME"}, rows)
	})
}
